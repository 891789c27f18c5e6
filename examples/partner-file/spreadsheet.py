"""What spreadsheets make of ids."""

import re
from contextlib import suppress
from datetime import date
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
DAY, YEAR = r'\d\d?', r'(19|20)?\d\d'
DATE = rf'{MONTH}-{YEAR}|{DAY}-{MONTH}(-\d+)?|\d{{4}}-\d\d-\d\d|{DAY}-{DAY}-(\d\d){{1,2}}'
POWER = '[0-9]([.,][0-9]{1,20})?[Ee][+][0-9]{1,3}'

# A date, a power of ten, a number cut to 15 digits or to the 6 of such a power, 5- read as negative, or a boolean.
MANGLED = re.compile(rf'{DATE}|{POWER}|\d{{15,}}0|\d{{6,}}0{{6}}|-\d+|(?i:true|false)')

# Ids that can also turn into ordinary-looking ones.  The pattern is valid in PostgreSQL too.
NAMES = 'january february march april may june july august september october november december'.split()
MONTHS = {name[:length]: number for number, name in enumerate(NAMES, 1) for length in (3, None)} | {'sept': 9}
NUMBER, EXPONENT = rf'({DAY}|{YEAR})', r'\d+e-?\d+'
CONVERTIBLE = rf'^({EXPONENT}|{NUMBER}(-{NUMBER}){{1,2}}|({NUMBER}-?)?({"|".join(MONTHS)})(-?{NUMBER}){{0,2}})$'
EPOCH = date(1899, 12, 30)


@lru_cache
def conversions(text: str, year: int) -> frozenset[str]:
    """The ordinary-looking ids that a spreadsheet may make of this one, within a year of the given one.

    12E3 becomes 12000.  MAR-1 and 3-2026 become a serial date such as 46082, or 3-26 where months are numerals.
    """
    if not re.match(CONVERTIBLE, text, re.I):
        return frozenset()
    if re.fullmatch(EXPONENT, text, re.I):
        return frozenset([f'{float(text):.0f}'] if float(text).is_integer() else [])
    parts, found = re.findall(r'[a-z]+|\d+', text.lower()), set()
    for order in 'dm', 'md', 'my', 'ym', 'dmy', 'mdy', 'ymd':
        with suppress(ValueError):      # no date in this order
            part = dict(zip(order, parts, strict=True))
            month, written = MONTHS.get(part['m']) or int(part['m']), part.get('y')
            years = [year - 1, year, year + 1] if written is None else [c + int(written) % 100 for c in (1900, 2000)]
            for each in years:
                with suppress(ValueError):      # 29 February
                    found.add(str((date(each, month, int(part.get('d', 1))) - EPOCH).days))
            if 'd' not in part and written and len(written) == 4:
                found.add(f'{month}-{written[2:]}')
    return frozenset(found)
