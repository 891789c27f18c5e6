# shellcheck shell=bash
# Upgrades from PostgreSQL 15 to 17 and from 17 to 18, by pg_upgrade and by logical replication.
#
# needs: root

exec test/platforms/majors upgrades
