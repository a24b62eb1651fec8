complete -o default -C curule curule consul
