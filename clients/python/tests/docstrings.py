"""The examples in the package's docstrings."""

import re
from textwrap import dedent
from types import SimpleNamespace


def examples_of(documented):
    return [dedent(block) for block in re.findall(r'^ *```python\n(.*?)^ *```$', documented.__doc__, re.M | re.S)]


def run_example(documented, **names):
    for example in examples_of(documented):
        exec(example, names)
    return SimpleNamespace(**names)
