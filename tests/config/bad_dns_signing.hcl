alt_domain = "alt.test"
dns_zones "dyn.test" {}
dns_signing "Consul." { key_file = "a.key" }
dns_signing "alt.test" { key_file = "a.key" }
dns_signing "DYN.test." { key_file = "a.key" }
dns_signing "a..b" { key_file = "a.key" }
dns_signing "no-key.test" { next_key_file = "a.key" }
dns_signing "twice.test" { key_file = "a.key" }
dns_signing "Twice.Test." { key_file = "b.key" }
