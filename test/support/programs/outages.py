"""Usage: outages.py PORT, with test/conformance in PYTHONPATH.  That suite's proxy, in front of the server on PORT.

It prints its own port.  For each SQLSTATE that it reads, it answers statements and logins with that FATAL error until
two logins have failed, and then prints the state.
"""

import sys

from proxy import Proxy
from waiting import wait_until

proxy = Proxy(int(sys.argv[1]))
print(proxy.port, flush=True)
for line in sys.stdin:
    proxy.failed_logins, proxy.outage = 0, line.strip()
    wait_until('two logins have failed', lambda: proxy.failed_logins >= 2, 180)
    proxy.outage = None
    print(line, end='', flush=True)
