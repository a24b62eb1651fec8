#!/bin/bash
# Starts the container image as a runtime would. The page about installation includes this file.
mkdir layout
tar -xf curule_*.oci.tar -C layout
umoci unpack --image "layout:$(umoci list --layout layout)" bundle
image=bundle/rootfs
mount --mkdir --rbind /dev "$image/dev"
mount --mkdir --rbind /proc "$image/proc"
mapfile -t entrypoint < <(jq -r '.process.args | .[:index("agent")][]' bundle/config.json)

container() {
    PATH=/usr/local/bin:/usr/bin:/bin /usr/sbin/chroot "$image" "${entrypoint[@]}" "$@"
}

prints 'Protocol 2' 'container version'
prints 'Protocol 2' 'container -version'
prints 'uid=0' 'container id'
prints "'missing' has no IPv4 address" 'CONSUL_BIND_INTERFACE=missing container agent -dev'
prints 42 'container jq -n 40+2'
prints 'BEGIN CERTIFICATE' 'container openssl req -x509 -newkey ed25519 -nodes -keyout /tmp/key -subj /CN=a'
prints 'JST' 'TZ=Asia/Tokyo container date'
prints 100:1000 "container dumb-init su-exec consul sh -c 'touch ~/own && stat -c %u:%g /home/consul/own'"
prints 'uid=7 gid=8' 'container su-exec 7:8 id'

# A mounted volume belongs to root at first.
chown 0:0 "$image/consul/data"
CONSUL_BIND_INTERFACE=lo CONSUL_CLIENT_INTERFACE=lo CONSUL_ALLOW_PRIVILEGED_PORTS='' \
    CONSUL_LOCAL_CONFIG='{"node_name": "boxed", "ports": {"dns": 53}}' container agent -server -bootstrap &
eventually 'container members | grep "boxed *127.0.0.1:8301"'
eventually 'container curl -s http://127.0.0.1:8500/v1/status/leader | grep 8300'
prints HOME=/home/consul 'HOME=/root container lock a env'
[ "$(stat -c %u:%g "$image/consul/data/node-id")" = 100:1000 ]
container consul leave
wait $!
