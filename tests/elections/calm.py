#!/usr/bin/env python3
"""Three servers with default settings take writes under a hardship. None of them may cause an election.

Each server has a network namespace. Its packets pass through this program, because not every kernel has netem.
It needs root, `ip` and, for slow syncs, `strace`.
"""

import argparse
import fcntl
import heapq
import http.client
import json
import os
import random
import select
import signal
import struct
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness.processes import Process
from harness.waiting import Wait

HARDSHIPS = ("busy-cores", "pauses", "slow-syncs", "long-links", "one-lost-link")
NAMESPACES = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
SERVERS = (1, 2, 3)
# The last byte of this program's own address.
OWN = 100
TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001
SLOW_SYNCS = "strace -f -qq -o /dev/null --seccomp-bpf -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_exit=300ms"


class Network:
    def __init__(self) -> None:
        self.delay = 0.0
        self.loss = 0.0
        self.cut: set[int] = set()
        self.devices: dict[int, int] = {}
        self.is_done = False

    def attach(self, host: int, pid: int) -> None:
        device = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", f"tun{host}".encode(), TUN_WITHOUT_HEADER))
        self.devices[host] = device

        subprocess.run(["ip", "link", "set", f"tun{host}", "netns", str(pid)], check=True)
        for words in (f"address add 10.9.0.{host}/24 dev tun{host}", f"link set tun{host} up", "link set lo up"):
            subprocess.run(["nsenter", f"--target={pid}", "--net", "ip", *words.split()], check=True)

    def carry(self, until: float) -> None:
        queue: list[tuple[float, int, bytes]] = []
        while (now := time.monotonic()) < until and not self.is_done:
            if queue and queue[0][0] <= now:
                _, receiver, packet = heapq.heappop(queue)
                os.write(self.devices[receiver], packet)
                continue

            for device in select.select(self.devices.values(), [], [], queue[0][0] - now if queue else 1)[0]:
                packet = os.read(device, 65536)
                sender, receiver = packet[15], packet[19]
                is_between_servers = OWN not in (sender, receiver)
                is_lost = {sender, receiver} == self.cut or (is_between_servers and random.random() < self.loss)
                if packet[0] >> 4 == 4 and receiver in self.devices and not is_lost:
                    heapq.heappush(queue, (time.monotonic() + self.delay * is_between_servers, receiver, packet))


def call(host: int, method: str, path: str) -> Any:
    """`None` unless it succeeds."""
    connection = http.client.HTTPConnection(f"10.9.0.{host}", 8500, timeout=20)
    try:
        connection.request(method, f"/v1/{path}", str(time.time()) if method == "PUT" else None)
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def start(binary: Path, home: str, host: int, network: Network, prefix: list[str]) -> Process:
    holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"], stdout=subprocess.PIPE)
    assert holder.stdout and holder.stdout.readline()
    network.attach(host, holder.pid)

    flags = ["-server", "-bootstrap-expect=3", f"-node=s{host}", f"-bind=10.9.0.{host}", f"-client=10.9.0.{host}"]
    flags += [f"-data-dir={home}/{host}", "-retry-join=10.9.0.1", "-retry-interval=1s"]
    command = ["nsenter", f"--target={holder.pid}", "--net", *prefix, str(binary), "agent", *flags]
    return Process(command, Path(home, f"s{host}.log"))


def await_leader() -> int:
    def healthy_servers() -> Any:
        health = call(1, "GET", "operator/autopilot/health")
        return health and health["FailureTolerance"] == 1 and health["Servers"]

    servers = Wait(120, pause=1).until("the cluster is healthy", healthy_servers)
    return next(int(server["Name"][1:]) for server in servers if server["Leader"])


def terms() -> list[int]:
    return [int(call(host, "GET", "agent/self")["Stats"]["raft"]["term"]) for host in SERVERS]


def pause(servers: list[Process], until: float) -> None:
    while time.monotonic() < until:
        server = random.choice(servers)
        server.signal(signal.SIGSTOP)
        time.sleep(0.4)
        server.signal(signal.SIGCONT)
        time.sleep(random.uniform(0.5, 10))


def run(binary: Path, hardship: str, seconds: int, home: str) -> bool:
    network = Network()
    network.attach(OWN, os.getpid())
    prefix = SLOW_SYNCS.split() if hardship == "slow-syncs" else []
    servers = [start(binary, home, host, network, prefix) for host in SERVERS]
    try:
        return stays_calm(servers, network, hardship, seconds)
    finally:
        for server in servers:
            server.close()


def stays_calm(servers: list[Process], network: Network, hardship: str, seconds: int) -> bool:
    carrier = threading.Thread(target=network.carry, args=(time.monotonic() + seconds + 600,), daemon=True)
    carrier.start()

    leader = await_leader()
    before = terms()
    until = time.monotonic() + seconds
    if hardship == "busy-cores":
        for _ in range(2 * (os.cpu_count() or 1)):
            subprocess.Popen(["timeout", str(seconds), "sha256sum", "/dev/zero"])
    elif hardship == "pauses":
        threading.Thread(target=pause, args=(servers, until), daemon=True).start()
    elif hardship == "long-links":
        network.delay, network.loss = 0.075, 0.02
    elif hardship == "one-lost-link":
        network.cut = {leader, leader % 3 + 1}

    results = []
    while time.monotonic() < until:
        results.append(call(leader, "PUT", "kv/key") and call(leader, "GET", "kv/key"))
        time.sleep(0.2)

    elections = max(terms()) - max(before)
    failures = sum(not result for result in results)
    network.is_done = True
    carrier.join()

    print(f"{hardship}: {elections} elections in {seconds} s; {failures} of {len(results)} writes and reads have failed")
    return not elections and not failures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("binary", type=Path)
    parser.add_argument("hardship", choices=HARDSHIPS)
    parser.add_argument("--seconds", type=int, default=600)
    options = parser.parse_args()
    if os.getpid() != 1:
        return subprocess.run([*NAMESPACES, sys.executable, *sys.argv], check=False).returncode

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        try:
            return 0 if run(options.binary.resolve(), options.hardship, options.seconds, home) else 1
        finally:
            # These are the processes of the namespace.
            os.kill(-1, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
