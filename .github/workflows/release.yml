# Builds the release files for a tag such as v0.6.0, and attaches them to the workflow run.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install && cargo fetch --locked
      - name: Check that the tag names the version
        run: |
          version=$(cargo pkgid -p quorate-cli | sed 's/.*[#@]//')
          if [[ $GITHUB_REF_NAME != "v$version" ]]; then
            echo "The tag is $GITHUB_REF_NAME, but the sources are version $version" >&2
            exit 1
          fi
      # The runner's C library is newer than that of Debian 12, the image's base.
      - name: Build the binary on Debian 12
        run: |
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/src" --workdir /src rust:1.95.0-bookworm \
            cargo build --release --locked -p quorate-cli
      - run: deploy/release --binary target/release/quorate --out target/release-files
      - uses: actions/upload-artifact@v6
        with:
          name: quorate-${{ github.ref_name }}-linux-amd64
          path: target/release-files
          if-no-files-found: error
