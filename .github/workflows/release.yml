name: release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

jobs:
  debian-12:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: debian:12
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: tools/release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" debian
      # Debian 13's idem-relay has the same file name.
      - run: for file in dist/*.deb; do mv "$file" "${file%.deb}.debian12.deb"; done
      - uses: actions/upload-artifact@v4
        with:
          name: part-debian-12
          path: dist/*.deb
          if-no-files-found: error

  relay-image:
    name: relay image, ${{ matrix.architecture }}
    strategy:
      matrix:
        include:
          - {architecture: amd64, runner: ubuntu-24.04}
          - {architecture: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    defaults:
      run:
        shell: bash # with pipefail
    steps:
      - uses: actions/checkout@v4
      - run: |
          version=${GITHUB_REF_NAME#v}
          docker build --target relay --tag "idem-relay:$version" .
          docker run --rm "idem-relay:$version" --version
          docker save "idem-relay:$version" | gzip >"idem-relay-image-$version-${{ matrix.architecture }}.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: part-image-${{ matrix.architecture }}
          path: idem-relay-image-*.tar.gz
          if-no-files-found: error

  release:
    needs: [debian-12, relay-image]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: debian:13
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: ./.github/actions/languages
      - run: make release REPOSITORY_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          merge-multiple: true
          path: dist
      - run: sha256sum -- *.debian12.deb idem-relay-image-* >>SHA256SUMS
        working-directory: dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/
          if-no-files-found: error
