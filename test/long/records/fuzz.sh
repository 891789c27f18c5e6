# shellcheck shell=bash
# The parsers of messages, keys, JSON and the Kafka file, under libFuzzer and sanitizers: see test/random/fuzz.
#
# needs: fuzzer

test/random/fuzz/wire "$(long_or 120 2)"
test/random/fuzz/key "$(long_or 120 2)"
test/random/fuzz/config "$(long_or 120 4)"
test/random/fuzz/run "$(long_or 600 8)"
tell "$(sed -n 's/^Done //p' "$LOG" | tail -n 1)"
