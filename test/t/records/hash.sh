# shellcheck shell=bash
# Vectors, cases and properties of canonical JSON and its hash: see test/random/hash.
#
# needs: psycopg
# forms: extension plain

start_server
hash_program vectors
hash_program properties --seed "$IDEM_SEED" --documents "$(long_or 5000 200)"
[ -n "${IDEM_PLAIN:-}" ] || hash_program encodings --seed "$IDEM_SEED"
