# A single server that only this machine can reach. Upgrades of the package never change this file.
#
# This server has begun a cluster of its own. Before the machine joins another one, delete this file and empty
# /var/lib/lictor: `lictor help systemd` has the steps.
bootstrap_expect = 1
bind_addr        = "127.0.0.1"
