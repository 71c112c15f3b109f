# Tests one operating system. ci.yml calls this for Linux, Windows and macOS.
name: System

on:
  workflow_call:
    inputs:
      runner: { type: string, required: true }
      format: { type: string, required: true }
      arch: { type: string, required: true }

defaults:
  run:
    shell: bash

env:
  FORMAT: ${{ inputs.format }}

jobs:
  test:
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 45
    steps:
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x
          check-latest: true
      - if: runner.os == 'Windows'
        run: choco install make --no-progress
      # With CI set, a skipped test fails. That is for .ci/run, which is root and has every tool.
      - run: env -u CI make test SHELL=bash

  # All packages are built on Linux.
  build:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: 1.26.x
          check-latest: true
      - if: inputs.format == 'msi'
        run: sudo apt-get update && sudo apt-get install -y wixl msitools
      - run: make acceptance FORMAT="$FORMAT" ARCH=${{ inputs.arch }}
      - uses: actions/upload-artifact@v4
        with:
          name: acceptance-${{ inputs.format }}
          path: build/acceptance/${{ inputs.format }}
          retention-days: 7

  acceptance:
    needs: build
    runs-on: ${{ inputs.runner }}
    timeout-minutes: 25
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: acceptance-${{ inputs.format }}
      - run: mkdir logs && chmod +x acceptance* leader* # An artifact keeps no file modes.

      # The policy also logs the upgrade, which the service starts.
      - name: Turn on the installer's log
        if: runner.os == 'Windows'
        shell: pwsh
        run: reg add HKLM\SOFTWARE\Policies\Microsoft\Windows\Installer /v Logging /d voicewarmupx /f

      # The test ends before the job's timeout, to leave time for the logs.
      - name: Install, use, upgrade and remove the package
        run: $SUDO ./acceptance -disposable -test.v -test.timeout=20m 2>&1 | tee logs/acceptance.log
        env:
          SUDO: ${{ runner.os != 'Windows' && 'sudo' || '' }}

      - name: Collect the logs of Linux
        if: always() && runner.os == 'Linux'
        run: |
          sudo journalctl --unit='pace-node*' | tee logs/service.log
          cp /var/log/dpkg.log logs/
      - name: Collect the logs of macOS
        if: always() && runner.os == 'macOS'
        run: |
          sudo find /var/log/ -maxdepth 1 \( -name 'pace-node*' -o -name install.log \) -exec cp {} logs/ \;
          sudo chown -R "$USER" logs
      # Events are kept as XML, because Windows cannot format them after the service is removed.
      - name: Collect the logs of Windows
        if: always() && runner.os == 'Windows'
        shell: pwsh
        run: |
          $ErrorActionPreference = 'Continue'
          wevtutil qe Application "/q:*[System[Provider[@Name='PaceNode']]]" /f:xml >logs/service.xml
          wevtutil qe System "/q:*[System[Provider[@Name='Service Control Manager']]]" /f:text >logs/services.log
          Get-ChildItem $env:TEMP, $env:SystemRoot\Temp, $env:SystemRoot\SystemTemp -Filter MSI*.log |
            Copy-Item -Destination logs
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ inputs.format }}
          path: logs
