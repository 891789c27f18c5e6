# shellcheck shell=bash
# Publishing and consuming on Kafka 3.9 with ZooKeeper.
#
# needs: zookeeper kafka psycopg python typescript java_package slow
# forms: extension plain

IDEM_ZOOKEEPER=$(zookeeper_jars)
export IDEM_ZOOKEEPER
run_file test/t/outbox/001_publish.pl
run_file test/t/outbox/partition_count.pl
[ -n "${IDEM_PLAIN:-}" ] || run_file test/t/inbox/consumers.pl
