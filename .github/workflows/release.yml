# Builds, tests and publishes a release for the tag vVERSION.
#
# Images are pushed only if the repository variable IMAGE_REPOSITORY is set, in the form HOST/PATH,
# with the secrets REGISTRY_USER and REGISTRY_PASSWORD. Otherwise they are only attached as files.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces and chroots.
      options: --privileged
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version of the workspace
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: actions/setup-go@v5
        with:
          go-version-file: compat/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Install the tools
        run: |
          git config --global --add safe.directory "$PWD"
          apt-get update
          apt-get install -y cmake gcc-aarch64-linux-gnu qemu-user-static rpm \
            debootstrap dnf groff-base iproute2 lintian skopeo systemd umoci
          rustup target add aarch64-unknown-linux-gnu
          micromamba create -y -p "$RUNNER_TEMP/kubernetes" -c conda-forge kubernetes-node=1.34 syft
          echo "$RUNNER_TEMP/kubernetes/bin" >>"$GITHUB_PATH"
      - run: cargo --locked xtask release
      - name: Install and run the artifacts
        working-directory: compat
        env:
          QUORATE_ARTIFACTS: ../../target/release-artifacts
        run: go test -v -timeout=40m -tags=packaging,full ./packaging
      - name: Compare the binary of the archive with etcd
        working-directory: compat
        env:
          # The published binary also serves heap profiles.
          COMPAT_DIST: "1"
        run: |
          tar --extract --strip-components=1 --directory "$RUNNER_TEMP" \
            --file ../target/release-artifacts/etcd-v*-linux-amd64.tar.gz
          QUORATE_BIN=$RUNNER_TEMP/quorate go test -timeout=40m ./api ./auth ./cluster ./storage
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: target/release-artifacts/
          compression-level: 0

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: release
      - run: sha256sum --check --strict SHA256SUMS
      - name: Attest which workflow and commit have made the files
        uses: actions/attest-build-provenance@v2
        with:
          subject-path: "*"
      - name: Push the images with all their tags
        if: vars.IMAGE_REPOSITORY != ''
        env:
          REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          skopeo login --username "$REGISTRY_USER" --password-stdin "${REPOSITORY%%/*}" <<<"$REGISTRY_PASSWORD"
          for name in etcd quorate; do
            archive=quorate-${GITHUB_REF_NAME#v}-image-$name.tar
            tags=$(tar -xOf "$archive" index.json | jq -r '.manifests[].annotations["org.opencontainers.image.ref.name"]')
            for tag in $tags; do
              skopeo copy --all --preserve-digests "oci-archive:$archive:$tag" "docker://$REPOSITORY/$name:$tag"
            done
          done
      - name: Attach the files to a release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" ./* --repo "$GITHUB_REPOSITORY" --verify-tag \
            --title "Quorate ${GITHUB_REF_NAME#v}" \
            --notes "[Changes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)"
