"""The listings of the manual."""

import re
from pathlib import Path
from types import SimpleNamespace

from support import sql

ROOT = Path(__file__).parents[3]


def listing_of(page, heading, language):
    section = (ROOT / page).read_text().partition(f'## {heading}\n')[2]
    return re.findall(f'^```{language}$(.*?)^```$', section, re.M | re.S)[0]


def run_listing(page, heading, tables='', **names):
    if tables:
        sql(tables)
    exec(listing_of(page, heading, 'python'), names)
    return SimpleNamespace(**names)
