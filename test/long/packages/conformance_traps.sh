# shellcheck shell=bash
# Each trap of test/conformance catches a service that is written naively, and that passes an ordinary case.
#
# needs: psycopg
# forms: extension:long

conformance naive --only 'a yes and a no'
conformance naive --naive
