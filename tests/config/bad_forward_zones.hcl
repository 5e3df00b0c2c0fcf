alt_domain = "test"
dns_zones "dynamic.example" {}
recursors = ["2001:db8::1%eth0", "fe80::1%", "[fe80::1%eth0]:0"]
dns_config {
  forward_zones {
    "consul"           = ["10.0.9.53"]
    "TEST."            = ["10.0.9.53"]
    "service.consul"   = ["10.0.9.53"]
    "node.dc1.test"    = ["10.0.9.53"]
    "dynamic.example"  = ["10.0.9.53"]
    "."                = ["10.0.9.53"]
    "*.corp.example"   = ["10.0.9.53"]
    "~corp.example"    = ["10.0.9.53"]
    ".corp.example"    = ["10.0.9.53"]
    "10.0.9.0/24"      = ["10.0.9.53"]
    ""                 = ["10.0.9.53"]
    "empty.example"    = []
    "blank.example"    = [""]
    "typo.example"     = ["10.0.9", "10.0.9.53,10.0.9.54"]
    "loop.example"     = ["127.0.0.1:8600"]
    "twice.example"    = ["10.0.9.53"]
    "Twice.Example."   = ["10.0.9.54"]
  }
}
