# Options for pace-node. Each key is a flag's name with underscores. For all options, see: man 8 pace-node
# /etc/default/pace-node overrides this file. After a change, run: sudo systemctl restart pace-node
#
# fleet_seed:
#   - fleet.example.net:6674
# provision_interval: 1m
