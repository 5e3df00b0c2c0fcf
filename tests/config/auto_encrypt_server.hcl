auto_encrypt { allow_tls = true }
certificate_ttl = "1h"
cert_file = "server.pem"
key_file = "server.key"
