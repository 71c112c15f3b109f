# Pushes each commit of main to the staging machines.
name: staging

on:
  push:
    branches: [main]

permissions:
  contents: read

# One push at a time. Each waits for its rollout, so the next cannot overtake it.
concurrency: staging

jobs:
  push:
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Push to staging
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          LOGIN_KEY: ${{ secrets.LOGIN_KEY }}
          KNOWN_HOSTS: ${{ vars.KNOWN_HOSTS }}
        run: |
          umask 077
          keys=$(mktemp -d)
          eval "$(ssh-agent -s)"
          trap 'ssh-agent -k; rm -r "$keys"' EXIT
          echo "$SIGNING_KEY" >"$keys/ci"
          echo "$LOGIN_KEY" | ssh-add -
          mkdir -p ~/.ssh
          echo "$KNOWN_HOSTS" >>~/.ssh/known_hosts

          pacectl use deploy@alder --key="$keys/ci"
          pacectl push . --only=env=staging
