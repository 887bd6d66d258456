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
        part: [lint, rust, compat, clients, packages]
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
        proof: [simulation, exhaustive, etcd-suites, procedures, auto-join, backup-sim, restore-sim, backlog-sim, mutants, stress, compat, crashes, power-loss, file-systems, faults, upgrade, examples]
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache-key: nightly
      - run: .ci/run prove ${{ matrix.proof }} "$((GITHUB_RUN_NUMBER * 100000))"

  # The runners have cgroup v2, on which the tests cannot start their own nodes, so kubeadm's tests are left out.
  chart-on-kind:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade test builds an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache-key: nightly
      - run: sudo apt-get update && sudo apt-get install -y jq rpm skopeo
      - run: cargo --locked build --release && cargo --locked xtask release --relink --fast
      - run: kind create cluster --kubeconfig "$RUNNER_TEMP/kubeconfig" --wait 5m
      - run: go test -v -count=1 -timeout=1h -parallel=6 -tags=kubelet -run '^TestChart$' ./kubelet
        working-directory: compat
        env:
          QUORATE_ARTIFACTS: ../../target/release-artifacts
          COMPAT_KUBECONFIG: ${{ runner.temp }}/kubeconfig
          COMPAT_LOAD_IMAGE: kind load image-archive

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked --debug cargo-deny@0.19.0
      - run: cargo deny --workspace check advisories
