#compdef curule consul
local line="${words[1,CURRENT]}"
compadd -- ${(f)"$(COMP_LINE=$line curule)"} || _files
