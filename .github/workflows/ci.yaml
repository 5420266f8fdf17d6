name: CI
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/toolchains
      - run: .ci/as-root .ci/run
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.100 && rustup default 1.100
      - run: cargo build --locked
      - run: .ci/smoke target/debug/dlog
      - run: cargo test --locked --package dlog-disk --lib system
      - run: "cargo test --locked --package dlog --test all dev::"
