# Shows what a pull request does to each machine, and validates the result. It needs no secrets.
name: review

on: pull_request

permissions:
  contents: read

jobs:
  review:
    runs-on: ubuntu-latest # a throwaway machine
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 2
          persist-credentials: false
      - name: Install pacectl and the validators
        env:
          PACE_DEB_URL: https://example.org/pace-node_amd64.deb
        run: |
          curl -fsSL -o /tmp/pace-node.deb "$PACE_DEB_URL"
          dpkg-deb -x /tmp/pace-node.deb /tmp/pace-node
          sudo install /tmp/pace-node/usr/bin/pace-node /usr/local/bin/pacectl
          sudo apt-get update -q
          sudo apt-get install -qy nginx haproxy
      # HEAD merges the pull request into its base, which is HEAD^.
      - run: ./review HEAD^
