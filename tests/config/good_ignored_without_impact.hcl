# These values request nothing, or their keys have no impact.
audit { enabled = false sink "file" { path = "/var/log/audit.json" } }
partition = "default"
default_intention_policy = "allow"
ports { grpc = -1 grpc_tls = -1 }
limits {
  grpc_max_conns_per_client = 100
  request_limits { mode = "disabled" read_rate = 100 }
}
feature_gates { bootstrap { example = true } }
token_dirs = "/run/secrets"
