"""Turns the rows of a settlement file into entries, by a layout such as those in layouts/."""

import re
import sys
import tomllib
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field, fields
from datetime import date
from pathlib import Path
from typing import BinaryIO, NamedTuple

import csvfile
from csvfile import plain, shown

# ISO 4217; other currencies have two decimals.
DECIMALS = (dict.fromkeys('BIF CLP DJF GNF ISK JPY KMF KRW PYG RWF UGX VND VUV XAF XOF XPF'.split(), 0)
            | dict.fromkeys('BHD IQD JOD KWD LYD OMR TND'.split(), 3))
REQUIRED = {'payment', 'reference', 'amount', 'date'}
FIELDS = REQUIRED | {'currency', 'kind', 'status', 'direction', 'entry', 'reversed', 'debit',
                     'net_amount', 'net_debit', 'net_currency', 'balance_amount', 'balance_currency'}
RECIPE_KINDS = {'refund_failure', 'dispute', 'dispute_reversal'}      # only the Stripe recipe's books compare these
KINDS = {'capture', 'reversal', 'refund', 'fee', 'payout', 'other'} | RECIPE_KINDS
STATUSES = {'done', 'pending', 'failed'}
NEED_STATUS = {'capture', 'refund', 'reversal'}
DIRECTIONS = {'credit', 'debit'}
ABSENT = {'payment': 'captures are matched by their reference', 'currency': 'currencies are not compared',
          'kind': 'every line is a capture', 'status': 'no line is pending or failed'}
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
    balance_cents: int | None       # of a capture, in the currency of the balance


def check_section(section: dict[str, list[str]], known: Collection[str]) -> None:
    for name, words in dict(section).items():
        if name not in known or not isinstance(words, list) or not words or not all(map(plain, words)):
            raise ValueError(f'{name} must be one of {", ".join(sorted(known))}, with a list of names')


class Vocabulary:
    """What the bank's words in one column mean, by a section of the layout."""

    def __init__(self, column: str, title: str, section: dict[str, list[str]], known: Collection[str]) -> None:
        check_section(section, known)
        self.column, self.title = column, title
        self.meanings = {plain(word): meaning for meaning, words in section.items() for word in words}

    def read(self, row: dict[str, str], default: str) -> str:
        """The default is for a file without the column."""
        if self.column not in row:
            return default
        word = row[self.column]
        if not word:
            raise ValueError(f'the {self.column} is missing: fill it in or, if this is a total row, delete it')
        if plain(word) not in self.meanings:
            raise ValueError(f'unknown {self.column} {shown(word)}: add it to [{self.title}] of the layout')
        return self.meanings[plain(word)]


@dataclass
class Layout:
    columns: dict[str, list[str]]
    kinds: dict[str, list[str]] = field(default_factory=dict)
    optional: list[str] = field(default_factory=list)
    minor_units: bool = False
    other_payments: bool = False
    hundredths: bool = False
    skip: list[str] = field(default_factory=list)
    statuses: dict[str, list[str]] = field(default_factory=dict)
    directions: dict[str, list[str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if 'status' not in self.columns:
            raise ValueError('[columns] needs status, or a declined payment would count as captured; '
                             'if the file has no such column, write status = []')
        if self.columns['status'] == []:
            self.columns = {name: headings for name, headings in self.columns.items() if name != 'status'}
        check_section(self.columns, FIELDS)
        self.kind = Vocabulary('kind', 'kinds', self.kinds, KINDS)
        self.status = Vocabulary('status', 'statuses', self.statuses, STATUSES)
        self.direction = Vocabulary('direction', 'directions', self.directions, DIRECTIONS)
        for words in self.kind, self.status, self.direction:
            if words.meanings and words.column not in self.columns:
                raise ValueError(f'[{words.title}] needs {words.column} in [columns]: add that, or delete the section')
        if not all(isinstance(flag, bool) for flag in (self.minor_units, self.other_payments, self.hundredths)):
            raise ValueError('minor_units, other_payments and hundredths are true or false')
        if self.minor_units and self.hundredths:
            raise ValueError('amounts are either in minor_units or in hundredths')
        if not isinstance(self.skip, list) or not all(isinstance(cell, str) and cell for cell in self.skip):
            raise ValueError('skip is a list of first cells')
        if unknown := set(self.optional) - self.columns.keys():
            raise ValueError(f'optional names {", ".join(sorted(unknown))}, which [columns] lacks')
        required = REQUIRED - {'payment'} if self.other_payments else REQUIRED
        if missing := required - (self.columns.keys() - self.optional):
            raise ValueError(f'[columns] needs {", ".join(sorted(missing))}')

    def read(self, file: BinaryIO, mark: str | None = None, order: str | None = None,
             encoding: str = csvfile.UTF_8) -> Iterator[Entry]:
        table = csvfile.Table(file, self.columns, self.optional, self.skip, encoding, shapes={'payment': UUID})
        self.check_header(table)
        for number, row in table:
            try:
                if isinstance(row, ValueError):
                    raise row
                if 'status' in self.optional and 'status' not in row:
                    self.check_unused(table)
                yield self.entry(number, row, mark, order)
            except ValueError as error:
                hint = table.misplaced_mark()
                raise ValueError(f'line {number}: ' + (f'{hint}; if not, {error}' if hint else str(error))) from error

    def check_header(self, table: csvfile.Table) -> None:
        amounts, currencies = self.columns['amount'], self.columns.get('currency', [])
        for pair in zip(amounts, currencies, strict=True) if len(amounts) == len(currencies) > 1 else ():
            if len({plain(name) in table.headings for name in pair}) > 1:
                raise ValueError(f'line {table.first - 1}: the columns {pair[0]} and {pair[1]} go together')
        for name, effect in ABSENT.items():
            if name in self.optional and not table.places[name]:
                print(f'no {name} column: {effect}', file=sys.stderr)

    def check_unused(self, table: csvfile.Table) -> None:
        """A status under a heading that the layout lacks must not pass for none.  One letter could mean anything."""
        for place, cell in enumerate(table.cells):
            if place not in table.used and len(cell) > 1 and self.status.meanings.get(plain(cell), 'done') != 'done':
                raise ValueError(f'is {shown(cell)} in column {place + 1} the status? If so, name that column '
                                 f'{self.columns["status"][0]}; if not, delete it')

    def entry(self, number: int, row: dict[str, str], mark: str | None, order: str | None) -> Entry:
        kind = self.kind.read(row, 'capture')
        # PayPal leaves it empty on some lines that are about no payment's outcome.
        status = self.status.read(row, 'done') if kind in NEED_STATUS or row.get('status') else 'done'
        is_debit = self.direction.read(row, 'credit') == 'debit'
        if kind == 'capture' and is_debit:          # a payment to somebody else
            kind = 'other'
        if status != 'done':
            kind = status if kind == 'capture' else 'other'
        reference = row.get('reversed', '') if kind == 'reversal' and 'reversed' in self.columns else row['reference']

        payment = row['payment'] if UUID.fullmatch(row.get('payment', '')) else None
        if kind == 'capture' and not payment and not self.other_payments:
            raise ValueError(f'payment {shown(row["payment"])} is not a UUID')

        has_gross = kind == 'capture' or row['amount'] or row.get('debit')
        cents, currency = self.money(row, '' if has_gross else 'net_', kind, mark)
        if 'direction' in row and cents < 0:
            raise ValueError('an amount with a direction cannot be negative')
        balance = self.money(row, 'balance_', kind, mark)[0] if kind == 'capture' and 'balance_amount' in row else None
        return Entry(number, kind, row.get('entry', ''), reference, payment, -cents if is_debit else cents,
                     currency, csvfile.day(row['date'], order), balance)

    def money(self, row: dict[str, str], prefix: str, kind: str, mark: str | None) -> tuple[int, str | None]:
        credit, debit, currency = (row.get(prefix + name, '') for name in ('amount', 'debit', 'currency'))
        if not credit and not debit:
            raise ValueError('amount is missing')
        if ('currency' in row or not self.minor_units) and not re.fullmatch('[A-Za-z]{3}', currency):
            raise ValueError(f'currency is malformed: {shown(currency)}')
        plus, minus = (self.in_minor_units(text, currency.upper(), mark) if text else 0 for text in (credit, debit))
        if kind == 'capture' and minus < 0:
            raise ValueError('a capture cannot have a negative debit; a refund needs its own kind')
        return plus - minus, currency.upper() or None

    def in_minor_units(self, text: str, currency: str, mark: str | None) -> int:
        decimals = DECIMALS.get(currency, 2)
        if not self.hundredths:
            return csvfile.amount(text, 0 if self.minor_units else decimals, mark)
        if not text.lstrip('+-').isdecimal():     # 12.00 is not 12 hundredths
            raise ValueError(f'amount {shown(text)} must be in hundredths, without decimals or separators')
        units, fraction = divmod(csvfile.amount(text, 0) * 10 ** decimals, 100)
        if fraction:
            raise ValueError(f'amount {shown(text)} is in hundredths, but {currency} has none')
        return int(units)


def layout(name: str) -> Layout:
    folder = Path(__file__).parent / 'layouts'
    path = Path(name) if name.lower().endswith('.toml') else folder / f'{name}.toml'
    if path != Path(name) and not path.exists():
        built_in = ', '.join(sorted(file.stem for file in folder.glob('*.toml')))
        raise ValueError(f'layout {name}: it must be one of {built_in}, or a path that ends in .toml')
    try:
        settings = tomllib.loads(path.read_text('utf-8-sig'))
        if unknown := settings.keys() - {setting.name for setting in fields(Layout)}:
            raise ValueError(f'{", ".join(sorted(unknown))} is no setting; a column belongs under [columns]')
        return Layout(**settings)
    except UnicodeDecodeError as error:
        raise ValueError(f'layout {name}: save it as UTF-8') from error
    except (OSError, TypeError, ValueError) as error:
        raise ValueError(f'layout {name}: {error}') from error
