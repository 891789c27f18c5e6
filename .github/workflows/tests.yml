name: tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    name: PostgreSQL ${{ matrix.postgresql }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        postgresql: [15, 16, 17, 18]
    container:
      image: postgres:${{ matrix.postgresql }}-trixie
      options: --init --shm-size 1g
    steps:
      # The tests install the rest themselves.  Without git, the checkout would lack the releases that they build.
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git "postgresql-server-dev-$PG_MAJOR"
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: IDEM_POSTGRESQL=system .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: brew install libpq librdkafka pkgconf postgresql@18 python@3.15
      # Homebrew keeps libpq and a versioned PostgreSQL out of the search paths.
      - run: |
          echo "$(brew --prefix postgresql@18)/bin" >>"$GITHUB_PATH"
          echo "PKG_CONFIG_PATH=$(brew --prefix libpq)/lib/pkgconfig" >>"$GITHUB_ENV"
      - run: make idem-relay idem-audit COPT=-Werror
      - run: make -C examples broker
      - run: ./idem-relay --version && ./idem-audit --version
      - run: ./examples/demo --managed

  images:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: test/platforms/images
