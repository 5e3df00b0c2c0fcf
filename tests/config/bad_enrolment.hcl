init = true
certificate_ttl = "1s"
