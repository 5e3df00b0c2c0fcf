ports { dns_tls = 853 dns_quic = 853 }
dns_config { https = true }
dns_keys "secondary" { algorithm = "hmac-sha256" secret = "a2tra2tra2tra2tra2tr" transfer = ["consul"] }
dns_keys "certbot" { algorithm = "HMAC-SHA512." secret = "a2tra2tra2 tra2tra2tr" update "Acme.Test." { names = ["_acme-challenge.*"] types = ["txt"] } }
dns_zones "acme.test" { }
dns_keys "careless" { secret = "YQ==" transfer = ["cosnul"] }
