"""The file readers of examples/, in-process: cases, a seeded property test and a short fuzz."""

import csv
import io
import os
import random
import re
import sys
import tempfile
import tomllib
import unittest
from datetime import date
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
sys.path[:0] = str(ROOT / 'examples/books'), str(ROOT / 'examples/lib')
import bankfile  # noqa: E402
import csvfile  # noqa: E402

ROUNDS = 20_000 if os.environ.get('IDEM_LONG') else 300
COLUMNS = {name: [name] for name in ('student_id', 'amount')}
SAMPLES = {name: (ROOT / f'test/support/data/settlement-{name}.csv').read_bytes() for name in ('stripe', 'adyen')}
PAYPAL = (ROOT / 'test/support/data/settlement-paypal.csv').read_bytes()
FEES = 'student_id', 'offering_id', 'term', 'amount'
BOOKS_README = (ROOT / 'examples/books/README.md').read_text()
OWN_LAYOUT = re.search('## Your own layout\n[^#]*?```toml\n(.*?)```', BOOKS_README, re.DOTALL)[1]


def rows(content, columns=COLUMNS, **options):
    return list(csvfile.Table(io.BytesIO(content), columns, **options))


class Files(unittest.TestCase):
    def setUp(self):
        self.random = random.Random(os.environ.get('IDEM_SEED', '1'))

    def test_saving_changes_nothing(self):
        pick = self.random.choice
        for _ in range(ROUNDS):
            wanted = [(f'00{n}', self.random.randrange(10 ** pick([2, 5, 11]))) for n in range(pick([1, 5, 5, 120]))]
            group, mark = pick([('', '.'), ('', ','), (',', '.'), ('.', ','), ('\xa0', ','), ("'", '.')])
            order, text = self.random.sample(range(3), 3), io.StringIO()
            writer = csv.writer(text, delimiter=pick(',;\t|'), lineterminator='\r\n',
                                quoting=pick([csv.QUOTE_ALL, csv.QUOTE_MINIMAL]))
            writer.writerows(pick([[], [['Gebühren, März'], []]]))
            table = [[pick(['student_id', ' Student ID']), pick(['amount', 'AMOUNT']), 'note']]
            for name, cents in wanted:
                number = f'{cents // 100:,}'.replace(',', group) + f'{mark}{cents % 100:02}'
                table.append([name + pick(['', ' ']), number, pick(['', 'é;"', 'a\n1,2,3\nb'])])
                table += pick([[], [[''] * 3]])
            writer.writerows([row[place] for place in order] for row in table)
            saved, named = pick([('utf-8', csvfile.UTF_8), ('utf-8-sig', csvfile.UTF_8), ('utf-8-sig', 'utf-8'),
                                 *((name, name) for name in ('utf-16', 'utf-16-be', 'utf-32', 'cp1252', 'mac-roman'))])
            content = text.getvalue().replace('\r\n', pick(['\n', '\r', '\r\n'])).encode(saved)
            self.assertEqual([(row['student_id'], csvfile.amount(row['amount'], 2))
                              for _, row in rows(content, encoding=named)], wanted, content)

    def test_other_encodings_must_be_named(self):
        for encoding, name in (('cp1251', 'Заказ-7'), ('cp1250', 'Łódź-7'), ('cp1252', 's-7'), ('cp932', '注文-7'),
                               ('gbk', '订单-7'), ('utf-16', 's-7'), ('utf-16-le', 's-7'), ('utf-32', 's-7')):
            content = f'student_id;amount\n{name};1’250.00\n'.encode(encoding)
            self.assertRaisesRegex(ValueError, 'not text in UTF-8: .*"CSV UTF-8".*--encoding', rows, content)
            (_, row), = rows(content, encoding=encoding)
            self.assertEqual((row['student_id'], csvfile.amount(row['amount'], 2)), (name, 125_000))

    def test_no_row_comes_before_a_refusal(self):
        start = b'student_id,amount\n' + b's-1,1\n' * 50_000
        for content in start + b's\xfc,1\n', start + b's\xc3', start + b'\0', b'PK\3\4\x14\0':
            self.assertRaisesRegex(ValueError, 'CSV UTF-8', csvfile.Table, io.BytesIO(content), COLUMNS)
        for encoding in 'ascii', 'utf-16':
            self.assertRaisesRegex(ValueError, f'not text in {encoding}', rows, start + b'\xfc', encoding=encoding)
        for encoding in 'ansi-7', 'hex':
            self.assertRaisesRegex(ValueError, '--encoding: .* is unknown', rows, start, encoding=encoding)

    def test_amounts(self):
        for text in '1.200', '1,200':
            self.assertRaisesRegex(ValueError, '--decimal', csvfile.amount, text, 3)
        for text in '', '1e3', 'NaN', '1,2,3', '12 34', '0.001', '١', '9' * 18:
            self.assertRaises(ValueError, csvfile.amount, text, 2)
        self.assertEqual([csvfile.amount('-1.200', 2, mark) for mark in ('point', 'comma')], [-120, -120_000])

    def test_dates(self):
        self.assertRaisesRegex(ValueError, '--date-order', csvfile.day, '12/01/2027')
        for text in '30/11/26', '2026-13-01', '46000':
            self.assertRaises(ValueError, csvfile.day, text)
        self.assertEqual([csvfile.day('12/01/2027', 'dmy'), csvfile.day('12/01/2027', 'mdy'), csvfile.day('13.1.2027')],
                         [date(2027, 1, 12), date(2027, 12, 1), date(2027, 1, 13)])

    def test_bad_rows(self):
        found = rows(b'student_id,amount,note\na,49,90,\n"b,1,\n\nc,1,\n')
        self.assertEqual([(line, type(row)) for line, row in found], [(2, ValueError), (3, ValueError), (5, dict)])
        self.assertRaisesRegex(ValueError, 'two columns', rows, b'student_id,amount,Amount\n')

    def test_sorted_header_drops_no_rows(self):
        columns, table = {name: [name] for name in FEES}, f'note,{",".join(FEES)}\n,s-2,a,2027-spring,1\n'
        for above in (',s-1,a,2027-spring,49.90', ',s-1,a,2027-spring,€49.90', ',s-1,,2027-spring,49.90',
                      '"two\nlines",s-1,a,2027-spring,49.90'):
            self.assertRaisesRegex(ValueError, 'line 2: .*above the header', rows,
                                   f'"Fees\n{above}\n{table}'.encode(), columns)
        for title in 'Fees', 'Fees,,,,', 'Fees,March,2027', 'Days:,2027-03-01,to,2027-03-31', ',Total:,,,269.70':
            self.assertEqual(len(rows(f'{title}\n\n{table}'.encode(), columns)), 1)

    def test_row_with_gaps_is_no_title(self):
        columns, header = {name: [name] for name in FEES}, f'{",".join(FEES)},name,town'
        shapes = {'term': re.compile('2027-spring')}
        for above in 's-1,,,49.90,Anna,Bern', 's-1,a,2027-spring,':
            self.assertRaisesRegex(ValueError, 'line 1: .*above', rows, f'{above}\n{header}'.encode(), columns,
                                   shapes=shapes)
        file = io.BytesIO(f'{1:032},b,,2026-12-01\npayment_id,acquirer_ref,amount_cents,captured_on'.encode())
        self.assertRaisesRegex(ValueError, 'line 1: .*above', list, bankfile.layout('default').read(file))

    def test_title_in_the_only_column(self):
        columns, shapes = {'key': ['key']}, {'key': re.compile('k-[0-9]')}
        self.assertRaisesRegex(ValueError, 'line 1: .*above the header', rows, b'Anna\nkey\nzoe\n', columns)
        self.assertRaisesRegex(ValueError, 'line 2: .*above', rows, b'Calls\nk-1\nkey\nk-2\n', columns, shapes=shapes)
        self.assertEqual(rows(b'Calls\nkey\nk-2\n', columns, shapes=shapes), [(3, {'key': 'k-2'})])
        self.assertEqual(rows(b'sep=;\nkey;note\nzoe;\n', columns), [(3, {'key': 'zoe'})])

    def test_short_line_above_the_header(self):
        header = 'created_utc,reporting_category,source_id,payment_intent_id,gross,currency,' \
                 'customer_facing_amount,customer_facing_currency'
        file = io.BytesIO(f'2026-12-01,fee,,,-2.00,eur,,\n{header}'.encode())
        self.assertRaisesRegex(ValueError, 'line 1: .*above', list, bankfile.layout('stripe-checkout').read(file))

    def test_declined_payment_is_no_capture(self):
        content = ('Order,Transaction,Amount,Currency,Date,Result\n'
                   f'{1:032},a,49.90,EUR,2026-12-01,Captured\n{2:032},b,49.90,EUR,2026-12-01,Declined\n').encode()
        own = tomllib.loads(OWN_LAYOUT)
        self.assertEqual([entry.kind for entry in bankfile.Layout(**own).read(io.BytesIO(content))],
                         ['capture', 'failed'])
        del own['columns']['status']
        self.assertRaisesRegex(ValueError, r'needs status.*status = \[]', bankfile.Layout, own['columns'])
        without = bankfile.Layout(own['columns'] | {'status': []})
        self.assertEqual([entry.kind for entry in without.read(io.BytesIO(content))], ['capture', 'capture'])

    def test_optional_status(self):
        def kinds(heading, word):
            text = f'payment_id,acquirer_ref,amount_cents,captured_on,{heading}\n{1:032},r,4990,2026-12-01,{word}\n'
            return [entry.kind for entry in bankfile.layout('default').read(io.BytesIO(text.encode()))]

        for word, kind in ('DECLINED', 'failed'), ('failed', 'failed'), ('Pending', 'pending'):
            self.assertEqual(kinds('Status', word), [kind])
            self.assertRaisesRegex(ValueError, 'line 2: .*column 5 the status', kinds, 'Answer', word)
        self.assertRaisesRegex(ValueError, 'line 2: unknown status', kinds, 'Result', 'Refused')
        self.assertEqual(kinds('Status', 'settled') + kinds('Note', 'failed once'), ['capture', 'capture'])
        file = io.BytesIO(PAYPAL.replace(b'"Invoice ID"', b'"Transaction Status","Invoice ID"'))
        self.assertRaisesRegex(ValueError, 'is .Transaction Status', list, bankfile.layout('paypal').read(file))

    def test_mistakes_in_a_layout(self):
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder, 'own.toml')
            for text, error in ((f'status = []\n{OWN_LAYOUT}', r'status is no setting.*under \[columns]'),
                                (OWN_LAYOUT.replace('["Result"]', '[]'), r'\[statuses] needs status.*delete'),
                                (f'# Z\xfcrich\n{OWN_LAYOUT}', 'save it as UTF-8')):
                path.write_text(text, 'cp1252')
                self.assertRaisesRegex(ValueError, error, bankfile.layout, str(path))

    def test_providers(self):
        for name, content in SAMPLES.items():
            entries = bankfile.layout(name).read(io.BytesIO(content), 'point')
            self.assertEqual([(entry.kind, entry.amount_cents, entry.currency) for entry in entries],
                             [('capture', 5000, 'JPY'), ('capture', 1200, 'KWD'), ('refund', -4990, 'EUR'),
                              ('fee', -200, 'EUR'), ('payout', -10_000, 'EUR')])

    def test_paypal(self):
        layout = bankfile.layout('paypal')
        self.assertEqual([(entry.line, entry.kind, entry.amount_cents, entry.currency, entry.booked_on.day)
                          for entry in layout.read(io.BytesIO(PAYPAL))],
                         [(5, 'capture', 5000, 'JPY', 2), (6, 'capture', 1200, 'EUR', 2),
                          (7, 'refund', -4990, 'EUR', 2), (13, 'other', -15_000, 'EUR', 2),
                          (14, 'payout', -10_000, 'EUR', 2)])
        second_header = PAYPAL.rindex(b'"Invoice ID"')
        for content, error in (
            (PAYPAL.replace(b'"CR",500000,"JPY"', b'"CR",500050,"JPY"'), 'line 5: .*JPY has none'),
            (PAYPAL.replace(b'"CR",1200,', b'"CR",12.50,'), 'line 6: .*decimals'),
            (PAYPAL.replace(b'"CR",1200,', b'"CR",12.00,'), 'line 6: .*decimals'),
            (PAYPAL.replace(b'"CR",1200,', b'"XX",1200,'), r'line 6: .*\[directions]'),
            (PAYPAL.replace(b'"DR",4990,', b'"DR",-4990,'), 'line 7: .*negative'),
            (PAYPAL[:second_header] + PAYPAL[second_header:].replace(b'Invoice', b'Other'), 'line 12: '),
        ):
            self.assertRaisesRegex(ValueError, error, list, layout.read(io.BytesIO(content)))

    def test_stripe_categories(self):
        header = 'balance_transaction_id,created,currency,gross,reporting_category,charge_id\n'
        for category in 'risk_reserved_funds', 'transfer', 'topup', 'payout_minimum_balance_hold':
            file = io.BytesIO(f'{header}t,2026-12-01,eur,-5.00,{category},'.encode())
            self.assertEqual([entry.kind for entry in bankfile.layout('stripe').read(file)], ['other'])

    def test_refund_is_no_capture(self):
        columns = {name: [name] for name in ('payment', 'reference', 'amount', 'debit', 'date')} | {'status': []}
        layout = bankfile.Layout(columns, minor_units=True, other_payments=True)
        file = io.BytesIO(b'payment,reference,amount,debit,date\np,r,,-4990,2026-12-01\n')
        self.assertRaisesRegex(ValueError, 'line 2: .*negative debit', list, layout.read(file))
        self.assertRaisesRegex(ValueError, 'needs kind', bankfile.Layout, columns, {'refund': ['R']})
        self.assertRaisesRegex(ValueError, 'optional names kind', bankfile.Layout, columns, optional=['kind'])
        file = io.BytesIO(b'payment_id,acquirer_ref,amount_cents,captured_on,Type\n,r,4990,2026-12-01,Refund\n')
        self.assertEqual([entry.kind for entry in bankfile.layout('default').read(file)], ['refund'])

    def test_unmapped_columns_are_not_ignored(self):
        for extra in 'currency_code', 'Entry Type', 'payment_status':
            file = io.BytesIO(f'payment_id,acquirer_ref,amount_cents,captured_on,{extra}\n'.encode())
            self.assertRaisesRegex(ValueError, f'line 1: .*{extra}', list, bankfile.layout('default').read(file))

    def test_amount_and_currency_are_a_pair(self):
        for heading in b'customer_facing_currency', b'customer_facing_amount':
            file = io.BytesIO(SAMPLES['stripe'].replace(heading, b'note'))
            self.assertRaisesRegex(ValueError, 'go together', list, bankfile.layout('stripe').read(file, 'point'))

    def test_headings_in_other_languages(self):
        for page, currency, refund in ('cp1250', 'Měna', 'Vrácení peněz'), ('cp932', '通貨', '返金'):
            columns = {name: [name] for name in ('payment', 'reference', 'amount', 'date', 'kind')} | {'status': []}
            layout = bankfile.Layout(columns | {'currency': [currency]}, {'refund': [refund]}, ['currency'], True)
            text = f'payment;reference;amount;date;kind;{currency}\np;r;1;2026-12-01;{refund};CZK\n'
            for encoding in page, csvfile.UTF_8:
                entries = layout.read(io.BytesIO(text.encode(encoding)), encoding=encoding)
                self.assertEqual([(entry.kind, entry.currency) for entry in entries], [('refund', 'CZK')])

    def test_total_row(self):
        file = io.BytesIO(SAMPLES['stripe'] + b'Total' + b',' * SAMPLES['stripe'].splitlines()[0].count(b','))
        self.assertRaisesRegex(ValueError, 'line 7: .*total', list, bankfile.layout('stripe').read(file, 'point'))

    def test_fuzz(self):
        """Damage ends in entries, or in a refusal that says where and has no formula."""
        for name, sample in (SAMPLES | {'paypal': PAYPAL}).items():
            layout = bankfile.layout(name)
            for _ in range(ROUNDS * 2):
                content = bytearray(sample)
                for _ in range(self.random.randint(1, 3)):
                    at = self.random.randrange(len(content))
                    content[at:at + self.random.randrange(3)] = self.random.choice(
                        [self.random.randbytes(1), b'', b'"', b',', b'\r', b'\0', b';=1', b'9' * 30])
                try:
                    self.assertLessEqual(len(list(layout.read(io.BytesIO(content), 'point'))), 5)
                except ValueError as error:
                    self.assertRegex(str(error), r'^(line \d+: |found no header|this is not text)')
                    self.assertIsNone(re.search(r'[,;\t\n] *[-=+@]', str(error)))


if __name__ == '__main__':
    unittest.main()
