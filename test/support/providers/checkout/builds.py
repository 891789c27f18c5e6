"""What the runnable copies of the recipe share.  Each has its driver and the programs of the README.

A copy differs from its source only in that the environment gives it the mock's address and its timeout.
"""

import shutil
from dataclasses import dataclass
from pathlib import Path

from database import RECIPE

HERE = Path(__file__).parent
README = 'examples/recipes/stripe-checkout/README.md'
WORKERS, RESTORE = 'Run the workers', 'After a restore'


@dataclass
class Build:
    """Its commands run in its folder."""

    folder: Path
    driver: list
    workers: list
    reconcile: list


def copy_recipe(language, folder, *replacements):
    """Each replacement has a file, a text that is in it once, and the text that takes its place."""
    shutil.copytree(RECIPE / language, folder, dirs_exist_ok=True)
    for name, old, new in replacements:
        text = (folder / name).read_text()
        assert text.count(old) == 1, f'{name} has "{old}" {text.count(old)} times'
        (folder / name).write_text(text.replace(old, new))
