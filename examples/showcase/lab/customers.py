"""The app on the phones of the customers."""

import http.client
import json
import time
import uuid

from parts import Failed

TRIES = 200  # a hundred seconds

NAMES = """
    Aarav Aditi Ajay Akash Amala Amit Anaya Anika Anil Arjun Arun Asha Bela Bharat Chandra Chen Chitra Dana Deepa
    Dev Devika Dina Divya Elif Esha Farah Farid Gauri Gita Gopal Hari Harini Hema Imran Indira Ines Isha Jaya Jia
    Jyoti Kabir Kala Kamal Karan Kavya Kiran Lata Leela Lina Madhu Mahesh Maya Meera Mira Mohan Nadia Naveen Neel
    Neha Nikhil Nila Nisha Omar Padma Pooja Pranav Priya Rahul Raj Ravi Rekha Rhea Rina Rohan Roshni Sachin Sana
    Sara Shreya Simran Sita Sunil Suresh Tara Tariq Tina Uma Usha Varun Veda Vijay Vikram Vimal Yamini Yash Yusuf
    Zain Zara Zoya Zubin""".split()


def place_order(address, customer, has_key):
    """One tap on "Order".  Without an answer the app tries again; returns how often it asked."""
    headers = {'Authorization': f'Bearer token-of-{customer}', 'Content-Type': 'application/json'}
    if has_key:
        headers['Idempotency-Key'] = str(uuid.uuid4())  # one for each tap, not for each request
    for tries in range(1, TRIES + 1):
        connection = http.client.HTTPConnection(*address, timeout=30)
        try:
            connection.request('POST', '/orders', json.dumps({'item': 'tea'}), headers)
            answer = connection.getresponse()
            answer.read()
            if answer.status == 201:
                return tries
        except (OSError, http.client.HTTPException):
            pass  # the connection was cut
        finally:
            connection.close()
        time.sleep(min(0.02 * 2 ** tries, 0.5))
    raise Failed(f'{customer} got no reply in {TRIES} tries')
