#!/bin/sh
# The pages find this script as `curule`. It notes each agent that a page starts as a job, for `stop_all`.
# An agent that must refuse to start runs in the subshell of `prints`.
if [ "${1:-}" = agent ] && [ "$PPID" = "$PAGE_PID" ]; then
    echo "$*" >"$PAGE_NOTES/agents/$$"
    exec 2>>"$PAGE_NOTES/errors"
fi
exec "$PAGE_BINARY" "$@"
