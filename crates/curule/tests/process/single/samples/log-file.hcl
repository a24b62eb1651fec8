log_file = "/no-such-folder/agent.log"
