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
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, windows-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - if: runner.os == 'Windows'
        run: choco install make --no-progress
      # With CI set, a skipped test fails. That is for .ci/run, which is root and has every tool.
      - run: env -u CI make test SHELL=bash

  # All packages are built on Linux.
  build-acceptance:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
      - run: sudo apt-get update && sudo apt-get install -y wixl msitools
      - run: |
          make acceptance FORMAT=deb ARCH=amd64
          make acceptance FORMAT=msi ARCH=amd64
          make acceptance FORMAT=pkg ARCH=arm64
      - uses: actions/upload-artifact@v4
        with:
          name: acceptance
          path: build/acceptance
          retention-days: 7

  acceptance:
    needs: build-acceptance
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-latest, command: sudo deb/acceptance }
          - { os: windows-latest, command: msi/acceptance.exe }
          - { os: macos-latest, command: sudo pkg/acceptance }
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: acceptance
      - run: chmod +x ./*/acceptance* ./*/leader* # An artifact keeps no file modes.
      - run: ${{ matrix.command }} -disposable -test.v

  packages:
    if: github.ref_type == 'tag'
    needs: [test, acceptance]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: stable # A release needs the latest security fixes.
      - run: sudo apt-get update && sudo apt-get install -y wixl msitools
      - run: make vuln
      - run: make deb rpm msi pkg VERSION="${GITHUB_REF_NAME#v}"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: dist
