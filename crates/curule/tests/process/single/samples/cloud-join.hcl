# foo stands for aws, gce, azure ...: no cloud is asked
data_dir       = "/nowhere"
bind_addr      = "127.0.0.1"
retry_join     = ["provider=foo tag_key=role tag_value=server"]
retry_interval = "1s"
retry_max      = 1
