server = true
key_history {
  retention         = "0s"
  max_size_mb       = 0
  max_versions      = 1
  excluded_prefixes = ["/"]
}
