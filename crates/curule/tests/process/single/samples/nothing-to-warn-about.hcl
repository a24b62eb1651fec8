data_dir             = "/nowhere"
bind_addr            = "127.0.0.1"
disable_update_check = true
disable_remote_exec  = true
