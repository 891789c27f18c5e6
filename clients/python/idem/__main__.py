"""python -m idem sql"""

import argparse
import sys
from importlib.resources import files

parser = argparse.ArgumentParser(prog='python -m idem')
parser.add_argument('command', choices=['sql'], help="prints idem's plain SQL install, for psql or a migration tool")
parser.parse_args()
sys.stdout.buffer.write(files('idem').joinpath('idem-plain.sql').read_bytes())
