# The agent reads every .hcl and .json file in this directory.
# Check your changes with: curule validate /etc/consul.d

data_dir = "/opt/consul"

# The servers to join.
#retry_join = ["server1.example.com", "server2.example.com", "server3.example.com"]

# On servers only. Use 1 for a single server.
#server           = true
#bootstrap_expect = 3

# The address for other agents. Required unless the machine has exactly one private address.
#bind_addr = "{{ GetInterfaceIP `eth0` }}"

# The gossip key, the same on all agents. Create one with: curule keygen
#encrypt = ""

# The web UI, at http://127.0.0.1:8500/ui/
#ui_config { enabled = true }
