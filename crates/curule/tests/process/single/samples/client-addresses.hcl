data_dir    = "/nowhere"
bind_addr   = "10.0.0.5"
client_addr = "127.0.0.1 {{ GetPrivateInterfaces | include \"type\" \"ipv4\" | join \"address\" \" \" }}"
