# For a tag such as v0.6.0, publishes a release and an image for amd64 and arm64. This workflow has not run on GitHub yet.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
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
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/src" --workdir /src rust:1.100.1-bookworm \
            cargo build --release --locked -p quorate-cli
      - run: deploy/release --binary target/release/quorate --out target/release-files
      - uses: actions/upload-artifact@v6
        with:
          name: release-${{ matrix.runner }}
          path: target/release-files
          if-no-files-found: error
          overwrite: true

  # Only this job can write, and it runs no code from the repository or its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      REGISTRY: ghcr.io
    steps:
      - uses: actions/download-artifact@v7
        with:
          pattern: release-*
      - name: Verify the files, and join their checksums
        shell: bash
        run: |
          mkdir files
          mv release-*/quorate* files
          sort -k2 release-*/SHA256SUMS >files/SHA256SUMS
          cd files
          sha256sum --check SHA256SUMS
      # The release stays a draft until the last command. So a second run completes a failed one, and leaves a finished one alone.
      - name: Publish the image and the release
        shell: bash
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          tag=$GITHUB_REF_NAME
          version=${tag#v}
          image=$REGISTRY/${GH_REPO,,}:$version

          is_draft=$(gh api --paginate "repos/$GH_REPO/releases" --jq '.[] | select(.tag_name == env.GITHUB_REF_NAME) | .draft')
          if [[ $is_draft == false ]]; then
            echo "$tag is already published"
            exit 0
          elif [[ -z $is_draft ]]; then
            changelog=$GITHUB_SERVER_URL/$GH_REPO/blob/$tag/CHANGELOG.md
            gh release create "$tag" --draft --verify-tag --title "Quorate $version" \
              --notes "Read the [changelog]($changelog) before you upgrade. The image for amd64 and arm64 is \`$image\`."
          fi
          gh release upload "$tag" --clobber files/*

          docker login "$REGISTRY" --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for architecture in amd64 arm64; do
            docker load --input "files/quorate-$version-linux-$architecture.image.tar"
            docker tag "quorate:$version" "$image-$architecture"
            docker push "$image-$architecture"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"

          gh release edit "$tag" --draft=false
