#cloud-config
# Replace INVITE with the pace1-… text from "pacectl invite". URL and SHA256 are those of your copy of the package.
runcmd:
  - |
    set -e
    invite=INVITE
    if command -v pacectl >/dev/null; then
      # The image already has pace-node.
      PACE_JOIN=$invite pacectl join --no-wait
    else
      curl -fsSL --retry 5 -o /var/cache/pace-node.deb URL
      echo 'SHA256  /var/cache/pace-node.deb' | sha256sum --check
      PACE_JOIN=$invite apt-get install -qy -o DPkg::Lock::Timeout=600 /var/cache/pace-node.deb
    fi
