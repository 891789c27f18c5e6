"""Turns the rows of a settlement file into entries, by a layout such as those in layouts/."""

import re
import sys
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import date
from pathlib import Path
from typing import BinaryIO, NamedTuple

import csvfile
from csvfile import plain, shown, spellings

# ISO 4217; other currencies have two decimals.
DECIMALS = (dict.fromkeys('BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF'.split(), 0)
            | dict.fromkeys('BHD IQD JOD KWD LYD OMR TND'.split(), 3))
REQUIRED = {'payment', 'reference', 'amount', 'date'}
FIELDS = REQUIRED | {'currency', 'kind', 'entry', 'debit', 'net_amount', 'net_debit', 'net_currency'}
KINDS = {'capture', 'refund', 'fee', 'payout', 'other'}
UUID = re.compile('[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}')


class Entry(NamedTuple):
    line: int
    kind: str
    entry_ref: str
    acquirer_ref: str
    payment_id: str | None
    amount_cents: int
    currency: str | None
    booked_on: date


@dataclass
class Layout:
    columns: dict[str, list[str]]
    kinds: dict[str, list[str]] = field(default_factory=dict)
    optional: list[str] = field(default_factory=list)
    minor_units: bool = False
    other_payments: bool = False

    def __post_init__(self) -> None:
        for section, known in (self.columns, FIELDS), (self.kinds, KINDS):
            for name, words in dict(section).items():
                if name not in known or not isinstance(words, list) or not words or not all(map(plain, words)):
                    raise ValueError(f'{name} must be one of {", ".join(sorted(known))}, with a list of names')
        if unknown := set(self.optional) - self.columns.keys():
            raise ValueError(f'optional names {", ".join(sorted(unknown))}, which [columns] lacks')
        if missing := REQUIRED - (self.columns.keys() - self.optional):
            raise ValueError(f'[columns] needs {", ".join(sorted(missing))}')
        if not isinstance(self.minor_units, bool) or not isinstance(self.other_payments, bool):
            raise ValueError('minor_units and other_payments are true or false')
        self.kind_of = {word: kind for kind, words in self.kinds.items() for word in spellings(words)}
        if self.kinds and 'kind' not in self.columns:
            raise ValueError('[kinds] needs kind in [columns]')

    def read(self, file: BinaryIO, mark: str | None = None, order: str | None = None) -> Iterator[Entry]:
        table = csvfile.Table(file, self.columns, self.optional)
        self.check_header(table)
        for number, row in table:
            try:
                if isinstance(row, ValueError):
                    raise row
                kind = self.kind_of.get(plain(row['kind'])) if 'kind' in row else 'capture'
                if not kind and not row['kind']:
                    raise ValueError('the kind is missing: if this is a total row, delete it')
                if not kind:
                    raise ValueError(f'unknown kind {shown(row["kind"])}: add it to [kinds] of the layout')
                payment = row['payment'] if UUID.fullmatch(row['payment']) else None
                if kind == 'capture' and not payment and not self.other_payments:
                    raise ValueError(f'payment {shown(row["payment"])} is not a UUID')
                yield Entry(number, kind, row.get('entry', ''), row['reference'], payment,
                            *self.money(row, kind, mark), csvfile.day(row['date'], order))
            except ValueError as error:
                raise ValueError(f'line {number}: {error}') from error

    def check_header(self, table: csvfile.Table) -> None:
        amounts, currencies = self.columns['amount'], self.columns.get('currency', [])
        for pair in zip(amounts, currencies, strict=True) if len(amounts) == len(currencies) > 1 else ():
            if len({table.headings.isdisjoint(spellings([name])) for name in pair}) > 1:
                raise ValueError(f'line {table.first - 1}: the columns {pair[0]} and {pair[1]} go together')
        for name, effect in ('currency', 'currencies are not compared'), ('kind', 'every line is a capture'):
            if name in self.optional and not table.places[name]:
                print(f'no {name} column: {effect}', file=sys.stderr)

    def money(self, row: dict[str, str], kind: str, mark: str | None) -> tuple[int, str | None]:
        prefix = '' if kind == 'capture' or row['amount'] or row.get('debit') else 'net_'
        credit, debit, currency = (row.get(prefix + name, '') for name in ('amount', 'debit', 'currency'))
        if not credit and not debit:
            raise ValueError('amount is missing')
        if ('currency' in row or not self.minor_units) and not re.fullmatch('[A-Za-z]{3}', currency):
            raise ValueError(f'currency is malformed: {shown(currency)}')
        decimals = 0 if self.minor_units else DECIMALS.get(currency.upper(), 2)
        plus, minus = (csvfile.amount(text, decimals, mark) if text else 0 for text in (credit, debit))
        if kind == 'capture' and minus < 0:
            raise ValueError('a capture cannot have a negative debit; a refund needs its own kind')
        return plus - minus, currency.upper() or None


def layout(name: str) -> Layout:
    path = Path(name) if name.endswith('.toml') else Path(__file__).parent / f'layouts/{name}.toml'
    try:
        return Layout(**tomllib.loads(path.read_text('utf-8-sig')))
    except (OSError, TypeError, ValueError) as error:
        raise ValueError(f'layout {name}: {error}') from error
