"""What spreadsheets make of ids.  The patterns are valid in Python and in PostgreSQL."""

import re
from functools import lru_cache

# Months are abbreviated in the user's language, so any three to six letters count as one.  The list has the other
# abbreviations in the locale data of Unicode CLDR, Windows and LibreOffice, except those that are malformed ids anyway.
OTHER_MONTHS = """
    [IVXivx] I[IVX] i[ivx] [VX]I [vx]i (M|[Nn]g|Nts|s|Thg)(0?[1-9]|1[0-2]) A-K E-K E-O O-A U7l Ab [Aa]g ci De [Dd]i
    [Dd]u En Fe id KH la [Mm]a [Mm]e mk ms No Og Ok Ow pi pm ps pu py Sa Se Su [Uu]t ye ym yp yy Ahinime augusts
    Barakha Bitaraplyk Bitootessa Boaldyn decembre decembris Dezember dezembru dicember Disemba Dundulenyi februars
    Februer Febuare Ferefuna fevereiru Figui-figui Gurbansoltan Idwaata Inyambala J-fouyir J-guer J-souree janeiru
    Januare janvars Jasyapy Jasypoapy Jasyporundy Jasyrundy Khabidon Kutawonsa Linlinyi Luanistyn Luuliyo M-fouyir
    M-Houney M-Nollick M-souree Magtymguly mbegtug ndwenbet ndwencaet ndwencib ndwencibngeih ndwengouj ndwenit
    ndwenloeg ndwenngeih ndwenngux ndwensam ndwenseiq Novemba [Nn]ovember novembre novembris novembru Oforisuo
    oktobris Oktover oktyabr Otowoskuce outubru Ruhnama Sadaasa Sansanyi sentyabr Septemba September septembris
    setember setembre setembru T-arree Tasahcuce uwajxaq
""".split()
MONTH = f'([A-Za-z]{{3,6}}|{"|".join(OTHER_MONTHS)})'
DAY, YEAR, FULL_YEAR = r'\d\d?', r'(19|20)?\d\d', r'(19|20)\d\d'
DATE = rf'{MONTH}-{YEAR}|{DAY}-{MONTH}(-\d+)?|\d{{4}}-\d\d-\d\d|{DAY}-{DAY}-(\d\d){{1,2}}'
POWER = '[0-9]([.,][0-9]{1,20})?[Ee][+][0-9]{1,3}'

# A date, a power of ten, a number cut to 15 digits or to the 6 of such a power, or 5- read as negative.
MANGLED = re.compile(rf'{DATE}|{POWER}|\d{{15,}}0|\d{{6,}}0{{6}}|-\d+')

# Forms that look like ordinary ids, although a spreadsheet turns one into the other: 12E3 into 12000, and MAR-1 or
# 3-2026 into a serial number such as 46082, or into 3-26 where months are numerals.  So a column may not mix them.
DATE_LIKE = rf'{DATE}|{MONTH}-?({DAY}|{FULL_YEAR})|{DAY}{MONTH}|{DAY}-{FULL_YEAR}|{FULL_YEAR}-({DAY}|{MONTH})'
SHORT_DATE, SERIAL = f'{DAY}-{DAY}', r'[1-7]\d{4}'
CONVERSIONS = (r'\d+e-?\d+', r'\d+'), (DATE_LIKE, SERIAL), (DATE_LIKE, SHORT_DATE), (SHORT_DATE, SERIAL)
FORMS = {form: re.compile(form, re.I) for pair in CONVERSIONS for form in pair}


@lru_cache
def forms(text: str) -> list[str]:
    return [form for form, pattern in FORMS.items() if pattern.fullmatch(text)]


def rivals(text: str) -> list[str]:
    """The forms that a spreadsheet may convert this id into, or from."""
    return [other for form in forms(text) for pair in CONVERSIONS if form in pair for other in pair if other != form]
