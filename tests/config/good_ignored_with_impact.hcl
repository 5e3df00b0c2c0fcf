audit { enabled = true }
segment = "alpha"
serf_lan_bind = "10.0.0.5"
raft_protocol = 3
gossip_wan { probe_interval = "5s" }
limits {
  rpc_rate = 100
  request_limits { mode = "enforcing" read_rate = 100 }
}
telemetry { statsite_address = "127.0.0.1:8125" }
