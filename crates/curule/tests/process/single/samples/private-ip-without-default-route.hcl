data_dir  = "/nowhere"
bind_addr = "{{ GetPrivateIP }}"
