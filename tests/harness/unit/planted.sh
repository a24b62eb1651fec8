#!/bin/sh
# Stands in for the binary REAL. It notes the process ID of an agent, and logs a panic if FAULT says so.
# The settings are in a file, because some suites clear the environment.
home=$(dirname "$0")
# shellcheck source=/dev/null
. "$home/settings"
if [ "$1" = agent ]; then
    [ "$FAULT" != panic ] || echo "thread 'main' panicked at planted.rs:1:1:" >&2
    echo $$ >"$home/pid.$$" && mv "$home/pid.$$" "$home/pid"
fi
exec "$REAL" "$@"
