# shellcheck shell=bash
# The mode jcs agrees with four other implementations of canonical JSON.
#
# needs: psycopg peers
# forms: extension

start_server
hash_program peers_agree "$(hash_peers_folder all)" --seed "$IDEM_SEED"
