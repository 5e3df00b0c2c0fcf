ports { dns = 853 dns_tls = 853 dns_quic = 853 }
tls { dns { verify_incoming = true } }
