name: Set up a runner
description: Installs what .ci/run needs to install the rest, and restores the build caches.
inputs:
  cache-key:
    description: Jobs with the same key share their compiled Rust dependencies.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v5
      with:
        go-version-file: compat/go.mod
        cache-dependency-path: "**/go.sum"
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache-key }}
    - name: Remove what the cache has left of the installed tools
      shell: bash
      run: rm -rf target/tools target/examples
    - uses: mamba-org/setup-micromamba@v2
    - name: Allow the network namespaces that isolate the fuzzers
      shell: bash
      run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
    - name: Use the runner's Chrome, because Ubuntu packages Chromium only as a snap
      shell: bash
      run: command -v chromium || sudo ln -s "$(command -v google-chrome)" /usr/local/bin/chromium
