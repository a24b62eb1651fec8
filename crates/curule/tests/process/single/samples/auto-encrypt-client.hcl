data_dir  = "/nowhere"
bind_addr = "127.0.0.1"
tls {
  internal_rpc {
    ca_file         = "@TLS@/version-1.pem"
    verify_incoming = true
    verify_outgoing = true
  }
}
auto_encrypt {
  tls = true
}
