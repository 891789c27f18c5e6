"""Reads CSV files as spreadsheets and editors save them.  What is malformed or ambiguous raises ValueError."""

import argparse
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
UTF_8 = 'utf-8-sig'     # with or without a byte order mark
MARKS = {'point': '.', 'comma': ','}
NUMBERS = {name: re.compile(rf"([-+]?)(\d{{1,18}}|[1-9]\d{{0,2}}(?:[{group} '’\xa0\u202f]\d{{3}}){{1,5}})"
                            rf'(?:[{MARKS[name]}](\d{{1,18}}))?', re.ASCII)
           for name, group in (('point', ','), ('comma', '.'))}
DATE = re.compile(r'(\d{1,4})([-/.])(\d\d?)\2(\d{1,4})(?:[ T]\d\d?:\d\d[\d:.]*(?: ?[AP]M|Z| ?[-+][\d:]+)?)?',
                  re.ASCII)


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


def add_encoding_option(parser: argparse.ArgumentParser) -> None:
    parser.add_argument('--encoding', default=UTF_8, help="the file's, such as cp1252 or utf-16 (default: UTF-8)")


def text_of(file: BinaryIO, encoding: str) -> io.TextIOWrapper:
    """Decodes all of the file first, so that no row is acted on if a later one is no text."""
    file.seek(0)
    try:
        text = io.TextIOWrapper(file, encoding)
        while part := text.read(2 ** 16):
            if '\0' in part:
                raise UnicodeError('no text has a zero character')
    except LookupError as error:
        raise ValueError(f'--encoding: {shown(encoding)} is unknown') from error
    except UnicodeError as error:
        raise ValueError(f'this is not text in {"UTF-8" if encoding == UTF_8 else encoding}: '
                         'save it as "CSV UTF-8", or name its encoding with --encoding') from error
    text.seek(0)
    return text


def cells_of(text: str, separator: str) -> list[str]:
    """The first row of a text."""
    lines = io.StringIO(text.removeprefix('\ufeff')[:csv.field_size_limit()])
    return next(csv.reader(lines, delimiter=separator, skipinitialspace=True), [])


class Table:
    """The rows of a seekable file, read once.  columns gives the headings that each field may have.

    A report with sections has rows that begin with a cell in skip, and may repeat its header.  shapes has a pattern
    for each field whose values can be told from a title.
    """

    def __init__(self, file: BinaryIO, columns: Mapping[str, Sequence[str]], optional: Collection[str] = (),
                 skip: Collection[str] = (), encoding: str = UTF_8,
                 shapes: Mapping[str, re.Pattern[str]] | None = None) -> None:
        self.skip = skip
        self.cells: list[str] = []      # of the current row
        self.titles: dict[int, dict[str, str]] = {}     # by line, what the rows above the header have in each field
        self.text = text_of(file, encoding)
        required = missing = [field for field in columns if field not in optional]
        wanted = {field: [plain(name) for name in headings] for field, headings in columns.items()}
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
                self.check_titles(titles, required, shapes or {})
                return
            titles.append(line)
        raise ValueError('found no header with ' + ', '.join(dict.fromkeys(columns[field][0] for field in missing)))

    def check_titles(self, titles: list[str], required: list[str], shapes: Mapping[str, re.Pattern[str]]) -> None:
        """Sorting a sheet can move its header below data, which must not pass for a title.

        A row could be data if a value has its field's shape.  So could one with each required field, unless all of
        those have shapes.  Since data can have gaps, enough values with a number among them count too.
        """
        for start in range(len(titles)):
            cells = [cell.strip() for cell in cells_of(''.join(titles[start:]), self.separator)]
            if not cells or cells[0] in (*self.skip, 'sep='):       # Excel takes the separator from such a line
                continue
            cells += [''] * self.width
            row, values = self.named_values(cells), [cells[place] for place in self.used if cells[place]]
            has_shape = any(shape.fullmatch(row.get(name, '')) for name, shape in shapes.items())
            is_whole = required - shapes.keys() and all(row[name] for name in required)
            has_enough = len(values) >= 3 or sum(map(bool, cells)) >= len(required)
            has_number = any(pattern.fullmatch(value) for value in values for pattern in NUMBERS.values())
            if has_shape or is_whole or has_enough and has_number:
                raise self.no_title(start + 1)
            self.titles[start + 1] = row

    def no_title(self, line: int) -> ValueError:
        return ValueError(f'line {line}: this could be data above the header: '
                          f'move the header up from line {self.first - 1}, or delete the line if it is a title')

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
        if any('\n' in cells[place] for place in self.used):
            raise ValueError('a value has a line break')
        return self.named_values(cells)

    def named_values(self, cells: list[str]) -> dict[str, str]:
        return {field: next((cells[place] for place in found if cells[place]), '')
                for field, found in self.places.items() if found}
