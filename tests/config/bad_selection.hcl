dns_config {
  prefer {
    web   = "rack"
    "*"   = "zone"
    db    = "Region"
    cache = "node"
  }
  fail_open {
    web = 101
    api = -1
  }
}
