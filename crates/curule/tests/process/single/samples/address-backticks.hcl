data_dir  = "/nowhere"
bind_addr = "{{ GetInterfaceIP `eth0` }}"
