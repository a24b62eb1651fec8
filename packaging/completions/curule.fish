for name in curule consul
    complete --command $name --arguments '(env COMP_LINE=(commandline --cut-at-cursor --current-process) curule)'
end
