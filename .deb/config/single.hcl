# A single server that only this machine can reach. Package upgrades never change this file.
#
# This server bootstraps its own cluster. Before this machine joins another cluster, delete this file and empty
# /var/lib/lictor. See `lictor help systemd` for the steps.
bootstrap_expect = 1
bind_addr        = "127.0.0.1"
