#!/bin/bash
# Runs commands that the manual prints for several machines, such as `s1$ curule ...`. A page sources this file.
# Each host has its own name, address, /etc and /opt, so the commands need no other flags.

declare -A HOSTS=()

# Makes the host $1 with the address $2.
add_host() {
    local home=$PWD/$1
    [ "${#HOSTS[@]}" -gt 0 ] || ip link add name lan up type bridge
    mkdir -p "$home/etc" "$home/opt"
    echo '127.0.0.1 localhost' >"$home/etc/hosts"
    # Debian reaches some programs through these links.
    cp -a /etc/alternatives /etc/ld.so.cache "$home/etc" || true

    unshare --net --uts --mount sh -ec \
        "hostname $1; mount --bind $home/etc /etc; mount --bind $home/opt /opt; touch $home/up; exec sleep 600" &
    HOSTS[$1]=$!
    eventually "test -e $home/up"

    ip link add name "$1" master lan up type veth peer name eth0 netns "${HOSTS[$1]}"
    on "$1" "ip link set lo up; ip link set eth0 up; ip address add $2/24 dev eth0"
}

# Runs the command line $2 on the host $1.
on() {
    nsenter --target="${HOSTS[$1]}" --net --uts --mount bash -ec "cd $PWD/$1; $2"
}

# Runs each line of the file $1 that has a host's prompt. What the last one has printed is pasted into the next one.
run_as_printed() {
    local host command printed='' count=0
    while read -r host command; do
        printed=$(on "${host%$}" "$command" <<<"$printed")
        count=$((count + 1))
    done < <(grep -E '^    [a-z0-9]+\$ ' "$1")
    [ "$count" -gt 0 ]
}
