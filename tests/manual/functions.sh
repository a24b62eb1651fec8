#!/bin/bash
# Functions for the hidden `<!-- test` blocks of the manual. Each page runs as one script, after this file.
# REPOSITORY is the checkout. The working directory is the page's own.
# An agent that panics, or ends without being asked to, fails the page.
set -eu

export PAGE_PID=$$ PAGE_NOTES=$PWD/.page PAGE_BINARY
mkdir -p "$PAGE_NOTES/agents" "$PAGE_NOTES/bin"
touch "$PAGE_NOTES/errors"
# A fresh Debian has no binary yet. There, systemd runs the agent.
if PAGE_BINARY=$(command -v curule); then
    ln -s "$REPOSITORY/tests/manual/curule.sh" "$PAGE_NOTES/bin/curule"
    PATH=$PAGE_NOTES/bin:$PATH
fi
trap finish_page EXIT

# Repeats a command line until it succeeds, for about a minute.
eventually() {
    for _ in $(seq 300); do
        eval "$1" >/dev/null 2>&1 && return
        sleep 0.2
    done
    eval "$1"
}

fails() {
    ! eval "$1"
}

# Checks that the output of the command line $2 contains the text $1.
prints() {
    (set +x && eval "$2") 2>&1 | tee -a /dev/stderr | grep -F -e "$1" >/dev/null
}

wait_for_leader() {
    eventually 'curl -s http://127.0.0.1:8500/v1/status/leader | grep 8300'
}

start_agent() {
    curule agent -dev >agent.log &
    wait_for_leader
}

# Notes the last job as the agent $1. `curule agent` does that by itself.
note_agent() {
    echo "$1" >"$PAGE_NOTES/agents/$!"
}

# Waits for the end of the agent whose arguments contain $1. A page calls it after it has stopped that agent.
wait_for_exit() {
    local note
    note=$(grep -rlF -e "$1" "$PAGE_NOTES/agents")
    eventually "! kill -0 ${note##*/}"
    rm "$note"
}

# Kills the page's background jobs, and notes the agents that have ended before.
stop_all() {
    local note
    for note in "$PAGE_NOTES"/agents/*; do
        [ -f "$note" ] || continue
        kill -0 "${note##*/}" 2>/dev/null || echo "$(cat "$note") has ended by itself" >>"$PAGE_NOTES/errors"
    done

    for job in $(jobs -p); do
        kill -9 "$job" 2>/dev/null || true
    done
    wait
    rm -f "$PAGE_NOTES"/agents/*
}

finish_page() {
    set +x
    stop_all

    # `boot.sh` sets PAGE_LOG. It has the errors of the agents that systemd has not started.
    if [ -n "${PAGE_LOG:-}" ]; then
        journalctl --sync
        { journalctl -u consul -o cat && cat "$PAGE_LOG"; } >>"$PAGE_NOTES/errors"
    else
        cat "$PAGE_NOTES/errors" >&2
    fi

    # systemd restarts an agent that has ended by itself.
    local faults='panicked at|has ended by itself|Scheduled restart job|status=[0-9]+/(ABRT|SEGV|BUS|ILL)'
    if grep -aE -C 5 "$faults" "$PAGE_NOTES/errors" >&2; then
        exit 1
    fi
}

# Installs the package and configures a single server. For pages that run in a fresh Debian.
install_server() {
    dpkg -i ./curule_*.deb
    echo 'server = true  bootstrap_expect = 1  bind_addr = "127.0.0.1"' >/etc/consul.d/server.hcl
}

# Builds a package `consul` around our binary. Like HashiCorp's, it disables and stops the agent when it is removed,
# and deletes the user when it is purged.
build_consul_stand_in() {
    dpkg -x ./curule_*.deb stand-in
    (
        cd stand-in
        rm -r usr/share usr/bin/consul usr/lib/systemd/system/curule-user.service
        mv usr/bin/curule usr/bin/consul
        sed -i 's|bin/curule|bin/consul|; /^Alias/d' usr/lib/systemd/system/consul.service
        mkdir DEBIAN && cd DEBIAN
        printf '%s\n' 'Package: consul' 'Version: 1' 'Architecture: all' 'Maintainer: none' 'Description: none' >control
        printf '/etc/consul.d/%s\n' consul.env consul.hcl >conffiles
        printf '#!/bin/sh\n%s\n' 'id consul || useradd -rU -u 543 consul; install -d -o consul /opt/consul' >postinst
        printf '#!/bin/sh\n%s\n' 'systemctl --no-reload disable consul; systemctl stop consul || true' >prerm
        printf '#!/bin/sh\n%s\n' "[ \$1 != purge ] || userdel consul" >postrm
        chmod +x p*
    )
    dpkg-deb -Znone -b stand-in consul_1.deb
}
