# Zero selects the default.
limits { https_handshake_timeout = "0s" rpc_handshake_timeout = "2s" }
