#!/bin/sh
# Boots a copy of the Debian root $1 without a network, and runs ./page.sh in it as root. Needs its own mount namespace.
set -eu
cp -a "$1" root
cat >root/etc/systemd/system/page.service <<EOF
[Unit]
SuccessAction=exit
FailureAction=exit
[Service]
Environment=REPOSITORY=/mnt PAGE_LOG=/page.log
WorkingDirectory=/root
ExecStart=/bin/bash page.sh
StandardOutput=append:/page.log
EOF
echo 'APT::Install-Recommends "false";' >root/etc/apt/apt.conf.d/offline
cp page.sh root/root
[ ! -d "$PACKAGES" ] || cp -r "$PACKAGES/." root/root
unpacked=$REPOSITORY/target/systemd-nspawn/usr
if [ -d "$unpacked" ]; then
    libraries=$(echo "$unpacked"/lib/*/systemd)
    export PATH="$unpacked/bin:$PATH" LD_LIBRARY_PATH="$libraries"
fi
# systemd-nspawn expects /run to be a tmpfs.
mount -t tmpfs tmpfs /run
trap 'cat root/page.log' EXIT
systemd-nspawn --quiet --register=no --keep-unit --private-network --console=passive --directory=root \
    --machine=fresh --bind-ro="$REPOSITORY:/mnt" --boot systemd.unit=page.service
