name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x
          check-latest: true
      - run: make lint

  # These are three jobs instead of a matrix, because the release needs the result of each.
  linux:
    uses: ./.github/workflows/system.yml
    with: { runner: ubuntu-latest, format: deb, arch: amd64 }
  windows:
    uses: ./.github/workflows/system.yml
    with: { runner: windows-latest, format: msi, arch: amd64 }
  macos:
    uses: ./.github/workflows/system.yml
    with: { runner: macos-latest, format: pkg, arch: arm64 }

  # Only lint and Linux must pass. If Windows or macOS fails, its files are published as a preview.
  release:
    needs: [lint, linux, windows, macos]
    if: >-
      !cancelled() && github.ref_type == 'tag' && needs.lint.result == 'success' && needs.linux.result == 'success'
    runs-on: ubuntu-latest
    timeout-minutes: 45
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x # All jobs use one version, so that the release is what they tested.
          check-latest: true # It needs the latest security fixes.
          cache: false # A release must not contain what another job compiled.
      - run: sudo apt-get update && sudo apt-get install -y wixl msitools
      - run: make vuln
      - run: make release VERSION="${GITHUB_REF_NAME#v}" PASSED="$WINDOWS $MACOS"
        env:
          WINDOWS: ${{ needs.windows.result == 'success' && 'windows' || '' }}
          MACOS: ${{ needs.macos.result == 'success' && 'darwin' || '' }}
      - name: Publish
        run: >-
          gh release create "$GITHUB_REF_NAME" --verify-tag --prerelease="$PRERELEASE"
          --title="pace-node ${GITHUB_REF_NAME#v}" --notes-file=build/release/notes.md build/release/files/*
        env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
