name: toolchains
description: Installs the toolchains of the program and of the clients in its tests.
runs:
  using: composite
  steps:
    - run: rustup toolchain install 1.100 --component rustfmt,clippy && rustup default 1.100
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/compat/go/go.mod
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-node@v5
      with:
        node-version: "26"
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
