"""Reads CSV files as spreadsheets and editors save them.  What is malformed or ambiguous raises ValueError."""

import codecs
import csv
import io
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date
from fractions import Fraction
from itertools import islice
from typing import BinaryIO

LOOKAHEAD = 100     # lines that a title, or a quoted cell, may take
CODE_PAGES = [f'cp{number}' for number in (874, *range(1250, 1259))]
MARKS = {'point': '.', 'comma': ','}
NUMBERS = {name: re.compile(rf"([-+]?)(\d{{1,18}}|[1-9]\d{{0,2}}(?:[{group} '’\xa0\u202f]\d{{3}}){{1,5}})"
                            rf'(?:[{MARKS[name]}](\d{{1,18}}))?', re.ASCII)
           for name, group in (('point', ','), ('comma', '.'))}
DATE = re.compile(r'(\d{1,4})([-/.])(\d\d?)\2(\d{1,4})(?:[ T]\d\d?:\d\d[\d:.]*(?: ?[AP]M|Z| ?[-+][\d:]+)?)?',
                  re.ASCII)

# Bytes that are not UTF-8 come from a code page, and are read as Latin-1.  Ids, amounts and dates are ASCII in all of
# them; for headings and other words, see spellings.
codecs.register_error('codepage', lambda error: (error.object[error.start:error.end].decode('latin-1'), error.end)
                      if isinstance(error, UnicodeDecodeError) else codecs.strict_errors(error))


def shown(value: str) -> str:
    """A value for a message.  It has no separator, so no part of it can begin a spreadsheet cell."""
    return re.sub(r'[;|"=]|[, ](?![0-9A-Za-z])', lambda found: f'\\x{ord(found[0]):02x}', ascii(value[:80]))


def amount(text: str, decimals: int, mark: str | None = None) -> int:
    """An amount in minor units.  Without a decimal mark, both are tried and must not disagree."""
    readings = {Fraction(int(found[1] + re.sub(r'\D', '', text)) * 10 ** decimals, 10 ** len(found[3] or ''))
                for name in ([mark] if mark else MARKS) if (found := NUMBERS[name].fullmatch(text))}
    if not readings:
        raise ValueError(f'amount is malformed{f" for --decimal {mark}" if mark else ""}: {shown(text)}')
    if len(readings) > 1:
        raise ValueError(f'amount {shown(text)} is ambiguous: use --decimal point or --decimal comma')
    value, = readings
    if value.denominator != 1:
        raise ValueError(f'amount {shown(text)} has more than {decimals} decimals')
    if abs(value.numerator) >= 2 ** 63:
        raise ValueError(f'amount {shown(text)} is too large')
    return value.numerator


def day(text: str, order: str | None = None) -> date:
    """The date of a date or timestamp.  Without an order, dmy and mdy are tried and must not disagree."""
    readings = set()
    if found := DATE.fullmatch(text):
        for each in ['ymd'] if len(found[1]) == 4 else [order] if order else ['dmy', 'mdy']:
            part = dict(zip(each, found.group(1, 3, 4), strict=True))
            if len(part['y']) == 4:
                with suppress(ValueError):      # no date in this order
                    readings.add(date(int(part['y']), int(part['m']), int(part['d'])))
    if not readings:
        raise ValueError(f'date is malformed: {shown(text)}: write it as YYYY-MM-DD')
    if len(readings) > 1:
        raise ValueError(f'date {shown(text)} is ambiguous: use --date-order dmy or --date-order mdy')
    return readings.pop()


def plain(name: str) -> str:
    return re.sub(r'[\W_]', '', name).lower()


def spellings(names: Sequence[str]) -> list[str]:
    """The plain forms in which these names are read from a file in Unicode or in a Windows code page."""
    found = []
    for name in names:
        found.append(plain(name))
        for page in CODE_PAGES:
            with suppress(UnicodeEncodeError):      # not that language's page
                found.append(plain(name.encode(page).decode('latin-1')))
    return list(dict.fromkeys(filter(None, found)))


def encoding_of(start: bytes) -> str:
    if start.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        return 'utf-32'
    if start.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return 'utf-16'
    if start.startswith((b'PK\3\4', b'\xd0\xcf\x11\xe0')):
        raise ValueError('this is a workbook or an archive: save it as CSV')
    return {0: 'utf-16-be', 1: 'utf-16-le'}.get(start.find(0), 'utf-8-sig')


def cells_of(line: str, separator: str) -> list[str]:
    return next(csv.reader([line[:csv.field_size_limit()]], delimiter=separator, skipinitialspace=True))


class Table:
    """The rows of a seekable file, read once.  columns gives the headings that each field may have.

    A report with sections has rows that begin with a cell in skip, and may repeat its header.
    """

    def __init__(self, file: BinaryIO, columns: Mapping[str, Sequence[str]], optional: Collection[str] = (),
                 skip: Collection[str] = ()) -> None:
        self.skip = skip
        self.cells: list[str] = []      # of the current row
        file.seek(0)
        encoding = encoding_of(file.read(4))
        file.seek(0)
        self.text = io.TextIOWrapper(file, encoding, 'codepage' if encoding == 'utf-8-sig' else 'replace')
        required = missing = [field for field in columns if field not in optional]
        wanted = {field: spellings(headings) for field, headings in columns.items()}
        titles: list[str] = []
        for number, line in enumerate(islice(self.text, LOOKAHEAD), 1):
            for separator in ',;\t|':
                cells = cells_of(line, separator)
                names = [plain(cell) for cell in cells]
                places = {field: [names.index(name) for name in headings if name in names]
                          for field, headings in wanted.items()}
                missing = min(missing, [field for field in required if not places[field]], key=len)
                if missing:
                    continue
                self.used = {place for found in places.values() for place in found}
                for place in self.used:
                    if names.count(names[place]) > 1:
                        raise ValueError(f'line {number}: two columns are named {shown(cells[place])}')
                for field in optional:
                    for place, name in enumerate(names):
                        if not places[field] and place not in self.used and any(part in name for part in wanted[field]):
                            raise ValueError(f'line {number}: is {shown(cells[place])} the {field}? If so, name it '
                                             f'{columns[field][0]}; if not, add that column')
                self.header, self.headings = [cell.strip() for cell in cells], set(names)
                self.first, self.separator, self.places, self.width = number + 1, separator, places, len(names)
                self.named = max(place for place, name in enumerate(names, 1) if name)
                self.check_titles(titles, len(required))
                return
            titles.append(line)
        raise ValueError('found no header with ' + ', '.join(columns[field][0] for field in missing))

    def check_titles(self, titles: list[str], required: int) -> None:
        """Sorting a sheet can move its header below data, which must not pass for a title."""
        for number, line in enumerate(titles, 1):
            filled = {place: cell.strip() for place, cell in enumerate(cells_of(line, self.separator)) if cell.strip()}
            if filled.get(0) in self.skip:
                continue
            if len(filled) >= required and any(pattern.fullmatch(filled.get(place, ''))
                                               for place in self.used for pattern in NUMBERS.values()):
                raise ValueError(f'line {number}: data above the header: move the header up or delete this line')

    def __iter__(self) -> Iterator[tuple[int, dict[str, str] | ValueError]]:
        """The line number of each row that is not empty, with its fields or what is wrong with it."""
        number = self.first
        lines = list(islice(self.text, LOOKAHEAD))
        while lines:
            reader = csv.reader(lines, delimiter=self.separator, skipinitialspace=True, strict=True)
            taken = 1       # an open quote spoils one line, not the rest of the file
            self.cells = []
            try:
                cells = self.cells = [cell.strip() for cell in next(reader)]
                taken = reader.line_num
                if any(cells) and not self.is_skipped(cells):
                    yield number, self.fields(cells)
            except csv.Error:
                yield number, ValueError('a quote is misplaced or never closed, or a cell is too long')
            except ValueError as error:
                yield number, error if taken == 1 else ValueError(f'{error} (the row takes {taken} lines)')
            number += taken
            del lines[:taken]
            lines.extend(islice(self.text, taken))
        self.text.detach()      # the file is the caller's

    def is_skipped(self, cells: list[str]) -> bool:
        return bool(self.skip) and (cells[0] in self.skip or cells == self.header)

    def misplaced_mark(self) -> str:
        """A hint for an error, if the current row may be one to skip in a file whose columns have been moved."""
        for place, cell in enumerate(self.cells, 1):
            if cell in self.skip:
                return f'if {shown(cell)} is the type of this row, move column {place} back to the front'
        return ''

    def fields(self, cells: list[str]) -> dict[str, str]:
        # If nobody checks the last column, it could hide the cents of an unquoted 49,90.
        fits = len(cells) >= self.named if self.named - 1 in self.used else len(cells) == self.width
        if not fits or any(cells[self.named:]):
            raise ValueError(f'{len(cells)} columns in place of {self.named}')
        if any('\n' in cells[place] or '\0' in cells[place] for place in self.used):
            raise ValueError('a value has a line break or a zero byte')
        return {field: next((cells[place] for place in found if cells[place]), '')
                for field, found in self.places.items() if found}
