name: languages
description: Puts the languages that tools/languages.sh asks for into PATH, and micromamba, which some tests use.

runs:
  using: composite
  steps:
    # Outside root's home, since the tests run as the user postgres.
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
        micromamba-root-path: /opt/micromamba
        environment-name: languages
        create-args: --channel conda-forge python=3.15 nodejs=26 openjdk=25
    - run: echo /opt/micromamba/envs/languages/bin >>"$GITHUB_PATH"
      shell: sh
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    - uses: actions/setup-go@v5
      with:
        go-version: '1.27'
        cache: false
