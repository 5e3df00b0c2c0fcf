dns_zones "Consul." {}
dns_zones "a..b" {}
dns_keys "old" { algorithm = "hmac-md5" secret = "a2tr" }
dns_keys "typed" { secret = "not base64!" }
dns_keys "none" {}
dns_keys "far" { secret = "a2tr" notify = ["ns1.example.com"] }
dns_keys "odd" { secret = "a2tr" update "acme.test" { types = ["TEXT"] } }
dns_secondaries "10.0.0.0/8" { transfer = ["consul"] }
