name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  linux:
    strategy:
      matrix:
        runner: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - run: .ci/release "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/published
  macos:
    needs: linux
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 && rustup default 1.100
      - uses: actions/download-artifact@v4
        with:
          name: ubuntu-22.04-arm
          path: target/linux
      - run: .ci/release-macos target/linux/*-linux.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: target/published
  publish:
    needs: macos
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
          path: target/published
      - run: sha256sum -- *.tar.gz *.whl >SHA256SUMS
        working-directory: target/published
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes-file CHANGELOG.md target/published/*
        env:
          GH_TOKEN: ${{ github.token }}
