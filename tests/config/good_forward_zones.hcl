recursors = ["fe80::1%eth0", "[fe80::2%eth0]", "[fe80::3%eth0]:5353", "[fe80::4%2]:53"]
dns_config {
  forward_zones {
    "Corp.Example."            = ["10.0.9.53", "10.0.9.54:5353", "10.0.9.53"]
    "9.0.10.in-addr.arpa"      = ["ns.corp.example"]
    "0/25.9.0.10.in-addr.arpa" = ["10.0.9.53"]
    "legacy.consul"            = ["10.0.9.55:8600"]
    lan                        = ["system"]
  }
}
