# The checks that take too long for each change.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    name: ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        target: [sim, fuzz, race-all, repeat, vuln]
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x
          check-latest: true
      # Each night, the simulator tries seeds that no earlier night has tried.
      - run: make ${{ matrix.target }} SEEDS=200 FIRST_SEED=$((GITHUB_RUN_NUMBER * 1000))

  system:
    name: ${{ matrix.target }}
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        target: [e2e, figures-check, screenshots, reproducible]
    container:
      image: golang:1.26-bookworm
      options: --privileged # The tests make network namespaces.
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: >-
          apt-get update && apt-get install -y --no-install-recommends
          iproute2 nftables dnsmasq-base chromium npm procps openssh-server rsync fonts-inter wixl msitools
      - run: git config --global --add safe.directory "$PWD"
      - run: make ${{ matrix.target }}

  # The script installs the tools that it needs.
  full:
    runs-on: ubuntu-latest
    container:
      image: golang:1.26-bookworm
      options: --privileged --shm-size=4g # The tests boot systems, and keep their files in memory.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run nightly
