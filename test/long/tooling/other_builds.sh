# shellcheck shell=bash
# Builds as users make them: with clang, with warnings, with the headers of macOS and musl, and with a librdkafka that
# is too old.
#
# needs: clang zig
# forms: extension:long

test/platforms/check-builds
tell_last_line
