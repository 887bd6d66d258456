name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The long proofs draw new seeds every night, and advisories appear without a new commit.
  schedule:
    - cron: "17 4 * * *"

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        part: [lint, rust, etcd]
    steps:
      - uses: actions/checkout@v4
      - uses: ./.github/actions/setup
        with:
          cache-key: ${{ matrix.part }}
      - run: .ci/run ${{ matrix.part }}

  nightly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        proof: [simulation, auto-join, backup-sim, restore-sim, backlog-sim, mutants, stress, compat, crashes, power-loss, faults, upgrade]
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache-key: nightly
      - run: .ci/run prove ${{ matrix.proof }} "$((GITHUB_RUN_NUMBER * 100000))"

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked --debug cargo-deny@0.19.0
      - run: cargo deny --workspace check advisories
