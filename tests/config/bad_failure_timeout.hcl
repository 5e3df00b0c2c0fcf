node_failure_timeout = "500ms"
