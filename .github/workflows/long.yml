name: long

on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  files:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.find.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: find
        run: |
          grep -rL '^# needs:.* by_name' test/long >names
          awk '/^# release: / { for (i = 3; i <= NF; i++) print FILENAME ":" $i }' test/t/*/* >>names
          echo "names=$(sort names | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.test }}
    needs: files
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        test: ${{ fromJSON(needs.files.outputs.names) }}
        # The random tests, at lengths that no release has time for.
        include:
          - test: fuzz:long
          - test: hash:long
          - test: simulated_records:long
          - test: simulated_relay:long
          - test: 020_model:long
          - test: plain_events:long
          - test: inflating_json:extension:long
          - test: bad_messages:long
          - test: program_faults:long
          - test: 043_statistics:long
          - test: 045_injected:long
          - test: 045_refused:long
          - test: 052_backlog:long
          - test: installcheck:long
    container:
      image: debian:13
      # The test of the release's artifacts mounts a bare Debian.
      options: --init --shm-size 1g --privileged --volume /tmp --volume /var/cache/idem
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: IDEM_SEED=$GITHUB_RUN_NUMBER ./test/run ${{ matrix.test }}
