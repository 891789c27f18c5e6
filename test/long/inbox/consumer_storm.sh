# shellcheck shell=bash
# The consumers of all three packages under random faults: see test/random/consumer-storm.
#
# needs: kafka psycopg python typescript java_package audit alone
# forms: plain:long

consumer_storm
