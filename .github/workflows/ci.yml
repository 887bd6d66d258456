name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a new commit.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  test:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version-file: compat/go.mod
          cache-dependency-path: compat/go.sum
      - uses: mamba-org/setup-micromamba@v2
      - name: Allow the network namespaces that isolate the fuzzers
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Use the runner's Chrome, because Ubuntu packages Chromium only as a snap
        run: command -v chromium || sudo ln -s "$(command -v google-chrome)" /usr/local/bin/chromium
      - run: .ci/run

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked --debug cargo-deny@0.19.0
      - run: cargo deny --workspace check advisories
