#!/bin/sh
# Starts a container. docs/start/installation.md describes the variables.
set -eu

data_dir=${CONSUL_DATA_DIR:-/consul/data}
config_dir=${CONSUL_CONFIG_DIR:-/consul/config}

# Prints the flag $1 with the first IPv4 address of the interface $2. Prints nothing if $2 is empty.
address_flag() {
    [ -n "$2" ] || return 0
    address=$(ip -4 address show dev "$2" | awk -F '[ /]+' '$2 == "inet" { print $3; exit }')
    if [ -z "$address" ]; then
        echo "The interface '$2' has no IPv4 address" >&2
        return 1
    fi
    echo "$1=$address"
}

is_subcommand() {
    COMP_LINE='consul ' consul | grep -qxF -e "$1"
}

# Runs a command as the agent's user, who must own the mounted directories.
exec_unprivileged() {
    user=${CONSUL_UID:-$(id -u consul)}
    group=${CONSUL_GID:-$(id -g consul)}
    for dir in "$data_dir" "$config_dir"; do
        mkdir -p "$dir"
        # A read-only mount cannot change its owner, but the agent may still be able to read it.
        [ "$(stat -c %u "$dir")" = "$user" ] || chown "$user:$group" "$dir" || true
    done
    if [ -n "${CONSUL_ALLOW_PRIVILEGED_PORTS+set}" ]; then
        set -- --inh-caps=+net_bind_service --ambient-caps=+net_bind_service "$@"
    fi
    # The runtime has set root's home. The agent looks for the credentials of clouds in its own.
    case ${HOME:-/} in / | /root) export HOME=/home/consul ;; esac
    exec /usr/bin/setpriv --reuid="$user" --regid="$group" --clear-groups "$@"
}

if [ -n "${CONSUL_LOCAL_CONFIG:-}" ]; then
    mkdir -p "$config_dir"
    printf '%s\n' "$CONSUL_LOCAL_CONFIG" >"$config_dir/local.json"
fi

case ${1:--} in
agent)
    shift
    bind=${CONSUL_BIND:-$(address_flag -bind "${CONSUL_BIND_INTERFACE:-}")}
    client=${CONSUL_CLIENT:-$(address_flag -client "${CONSUL_CLIENT_INTERFACE:-}")}
    set -- agent "-data-dir=$data_dir" "-config-dir=$config_dir" ${bind:+"$bind"} ${client:+"$client"} "$@"
    ;;
consul | curule) shift ;;
-*) ;;
*) is_subcommand "$1" || exec "$@" ;;
esac

if [ "$(id -u)" = 0 ] && [ -z "${CONSUL_DISABLE_PERM_MGMT+set}" ]; then
    exec_unprivileged consul "$@"
fi
exec consul "$@"
