tls {
  defaults { tls_ecdh_curves = "X25519MLKEM768, x25519" }
  https { tls_ecdh_curves = "P521" }
}
