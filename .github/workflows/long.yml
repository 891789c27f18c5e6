name: long

on:
  schedule:
    - cron: '17 1 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  groups:
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.table.outputs.names }}
    steps:
      - uses: actions/checkout@v4
      - id: table
        run: echo "names=$(awk '!/^#/ && $2 ~ /^long-/ { print $2 } !/^#/ && $2 == "soak" { print $1 }' test/parts | sort -u | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  long:
    name: ${{ matrix.group }}
    needs: groups
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        group: ${{ fromJSON(needs.groups.outputs.names) }}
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
      - run: ./test/run ${{ matrix.group }}
