# shellcheck shell=bash
# The cases of test/conformance, for the TypeScript package on Prisma.
#
# needs: psycopg typescript
# forms: plain

conformance node-prisma
