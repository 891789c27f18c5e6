# shellcheck shell=bash
# The consumers' fault test, with inboxes that keep no order: see test/random/consumer-storm.
#
# needs: kafka psycopg python typescript java_package audit alone
# forms: plain:long

IDEM_STORM_UNORDERED=1 consumer_storm
