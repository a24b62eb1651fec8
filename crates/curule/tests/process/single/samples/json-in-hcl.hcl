{
  "data_dir": "/nowhere",
  "bind_addr": "127.0.0.1",
  "ports": {
    "dns": 8653,
  },
  "log_level": "DEBUG"
}
