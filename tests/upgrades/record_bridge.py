"""Records a live migration from one Consul server: follow, take-over, roll-back and take-over again, with random writes.

The result has the bytes of all Raft connections, Curule's data directory, and the last snapshot of the Consul server.
`crates/curule/tests/process/consul/migration` replays it. Run this in a network namespace of its own: `unshare -rn`.
"""

import argparse
import socket
import struct
import subprocess
import sys
import tarfile
import tempfile
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import Agent, wait_until
from harness.agents import kill_all
from workload import Workload

CONSUL, CURULE = "127.0.0.2", "127.0.0.3"
RPC_PORT, RAFT, IPV4 = 8300, 1, 0x0800
PACKETS_MAX = 1_000_000
UNCHANGED = {"Node": "lasting", "Address": "127.0.0.9", "Service": {"Service": "native", "Port": 80, "Connect": {"Native": True}}}


def capture(packets: socket.socket, output: bytearray) -> None:
    """Each segment gets a head: whether Consul has called, whether the caller sends, the caller's port, the length."""
    is_raft: dict[int, bool] = {}
    for _ in range(PACKETS_MAX):
        packet, (_, _, direction, *_) = packets.recvfrom(1 << 17)
        if direction == socket.PACKET_OUTGOING or packet[9] != socket.IPPROTO_TCP:
            continue
        segment = packet[(packet[0] & 15) * 4 :]
        source, target = struct.unpack(">HH", segment[:4])
        data, is_request = segment[(segment[12] >> 4) * 4 :], target == RPC_PORT
        port, server = (source, packet[16:20]) if is_request else (target, packet[12:16])
        if not data or RPC_PORT not in (source, target):
            continue
        if port not in is_raft:
            is_raft[port], data = data[0] == RAFT, data[1:]
        if is_raft[port]:
            output += struct.pack(">??HI", socket.inet_ntoa(server) == CURULE, is_request, port, len(data)) + data


def migrate(server: Agent, action: str) -> None:
    assert server.put(f"operator/migration/{action}")
    wait_until(f"{action} ends", lambda: server.get("operator/migration")["Operation"]["HasEnded"])
    status = server.get("operator/migration")
    assert not status["Operation"]["Error"] and not any(one["Differing"] for one in status["Records"]), status


def write(workload: Workload) -> None:
    """Ends without the nodes that would block a take-over."""
    for _ in range(300):
        workload.step()
    for node in ("n1", "n2", "n3"):
        assert workload.agent.put("catalog/deregister", {"Node": node})
    # Both programs must take this for an unchanged write.
    assert workload.agent.put("catalog/register", UNCHANGED)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("consul")
    parser.add_argument("curule")
    parser.add_argument("output", help="a .tar.gz file")
    options = parser.parse_args()
    assert socket.if_nameindex() == [(1, "lo")], "this must run in a network namespace of its own"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    packets, exchanges = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(IPV4)), bytearray()
    packets.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 24)
    threading.Thread(target=capture, args=(packets, exchanges), daemon=True).start()
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        old = Agent(home, "consul", CONSUL, server=True, bootstrap=True, raft_trailing_logs=5, ports={"grpc_tls": -1})
        new = Agent(home, "curule", CURULE, server=True, bootstrap=True, migrate_from_consul=True, retry_join=[CONSUL])
        try:
            old.launch(options.consul)
            wait_until("Consul leads", lambda: old.get("catalog/service/consul") and old.get("acl/policies"))
            workload = Workload(old, 1)
            write(workload)
            # Consul then drops its log, so Curule gets a snapshot.
            assert old.send("GET", "snapshot")[0] == 200
            new.launch(options.curule)
            wait_until("Curule waits", lambda: new.get("operator/migration"))
            for action in ("follow", "take-over", "roll-back", "take-over"):
                migrate(new, action)
                write(workload)
            assert new.put("kv/moved", b"yes")
            wait_until("Consul has the write", lambda: old.get("kv/moved?stale"))
            new.kill()
            (home / "exchanges").write_bytes(exchanges)
            (home / "consul.snap").write_bytes(old.send("GET", "snapshot?stale")[1])
        finally:
            kill_all([old, new])
        with tarfile.open(options.output, "w:gz") as output:
            for path in (home / "exchanges", home / "consul.snap", new.data / "raft", new.data / "node-id"):
                output.add(path, path.name)


if __name__ == "__main__":
    main()
