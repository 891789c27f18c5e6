# shellcheck shell=bash
# The consumers' fault test, with a database that loses commits: see test/random/consumer-storm.
#
# needs: kafka psycopg python typescript java_package audit alone
# forms: plain:long

IDEM_STORM_LOSSES=1 consumer_storm
