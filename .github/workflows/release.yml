# Builds a tag's files and attaches them to a draft release, which a maintainer publishes. See docs/contributing/releasing.md.
name: Release

on:
  push:
    tags: [v*]

permissions: {}

concurrency:
  group: release-${{ github.ref }}

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
    - uses: actions/checkout@v6
      with:
        fetch-depth: 0 # the version comes from the tags
        persist-credentials: false
    - uses: actions/setup-go@v6
      with:
        go-version-file: go.mod
        cache: false # a release must not depend on what another workflow has cached
    - name: Check that the tag is the version
      run: test "$(scripts/release/version.sh)" = "$GITHUB_REF_NAME"
    - name: make release
      env:
        DOWNLOAD_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
        IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
      run: make release RELEASE_URL="$DOWNLOAD_URL"
    - uses: actions/upload-artifact@v7
      with:
        name: release
        path: bin/release
        if-no-files-found: error
        retention-days: 7

  # This is a separate job, so that the build tools never run with a token that can write.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
    - uses: actions/download-artifact@v8
      with:
        name: release
        path: release
    - name: Create the draft release
      env:
        GH_TOKEN: ${{ github.token }}
        GH_REPO: ${{ github.repository }}
        TAG: ${{ github.ref_name }}
      run: |
        case $TAG in *-*) prerelease=true ;; *) prerelease=false ;; esac
        gh release create "$TAG" --draft --prerelease="$prerelease" --verify-tag --title "$TAG" --generate-notes release/*
