server = false
auto_config { enabled = true }
