# shellcheck shell=bash
# Up to 1 GB of JSON, deep, wide and long, is hashed or refused, within a bound of memory.  It needs 4 GB.
#
# needs: psycopg slow
# forms: extension

start_server
hash_program heavy
