"""Runs the random workload on one server, and packs its log with archives of the states that it had.

`crates/disk/tests/recorded_logs` replays the log and compares the result with each archive.
"""

import argparse
import re
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import TOKEN, Agent, wait_until
from harness.agents import kill_all
from workload import Workload

# The leader removes tombstones after 15 minutes. No setting changes that.
TOMBSTONE_SECONDS = 16 * 60


def save(agent: Agent, number: int) -> None:
    status, archive = agent.send("GET", "snapshot")
    assert status == 200, archive
    (agent.data / "states" / f"{number:03}.snap").write_bytes(archive)


def restore(agent: Agent, number: int) -> None:
    status, text = agent.send("PUT", "snapshot", (agent.data / "states" / f"{number:03}.snap").read_bytes())
    assert status == 200, text


def follow(agent: Agent, binary: str, seed: int, first: int) -> None:
    """Makes the server a secondary datacenter. Only those write several config entries in one command."""
    address = agent.address.rsplit(".", 1)[0] + ".254"
    primary = Agent(agent.data.parent, "primary", address, server=True, bootstrap=True, datacenter="dc2", primary_datacenter="dc2")
    acl = {"enabled": True, "default_policy": "deny", "replace_on_join": True, "tokens": {"agent": TOKEN, "replication": TOKEN}}
    primary.launch(binary)
    try:
        wait_until("the primary leads", lambda: primary.get("acl/policies"))
        workload = Workload(primary, seed)
        for number in range(first, first + 5):
            # It finds all of these changes at once.
            agent.kill()
            for _ in range(40):
                workload.config_entry()
            agent.launch(binary, primary_datacenter="dc2", retry_join_wan=[address], acl=acl)
            wait_until("it has caught up", lambda: (agent.get("acl/replication") or {}).get("InSync"))
            save(agent, number)
    finally:
        primary.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="any version of Curule or Consul")
    parser.add_argument("output", help="a .tar.gz file")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--states", type=int, default=30, help="one is saved after every 100 steps")
    parser.add_argument("--address", default="127.0.22.1")
    parser.add_argument("--quick", action="store_true", help="do not wait until tombstones are removed")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        agent = Agent(Path(home), "server", options.address, server=True, bootstrap=True)
        peer = Agent(Path(home), "peer", options.address.rsplit(".", 1)[0] + ".253", server=True, bootstrap=True)
        client = Agent(Path(home), "client", options.address.rsplit(".", 1)[0] + ".252", retry_join=[options.address])
        stated = re.search(r"feature level (\d+)", subprocess.check_output([options.binary, "version"], text=True))
        level = int(stated[1]) if stated else 0
        if level >= 6:
            peer.launch(options.binary)
        agent.launch(options.binary, connect={"enabled": True} | ({"enable_mesh_gateway_wan_federation": True} if level >= 6 else {}))
        try:
            wait_until("the server leads", lambda: agent.get("catalog/service/consul") and agent.get("acl/policies"))
            workload = Workload(agent, options.seed, peer if level >= 6 else None)
            (agent.data / "states").mkdir()
            if level >= 12:
                client.launch(options.binary)
                wait_until("the client agent has a server", lambda: client.get("catalog/node/client"))
            for number in range(1, options.states + 1):
                if number == options.states and not options.quick:
                    time.sleep(TOMBSTONE_SECONDS)
                # Below level 9, a restore on one server replaces the log.
                if number == options.states // 2 + 2 and level >= 9:
                    restore(agent, number - 2)
                if number % 10 == 5:
                    workload.delete_all_keys()
                # A server that is alone gives its own writes no identity.
                workload.agent = client if level >= 12 and number % 3 == 1 else agent
                for _ in range(100):
                    workload.step()
                save(agent, number)
            if level >= 4:
                follow(agent, options.binary, options.seed, options.states + 1)
        finally:
            kill_all([agent, peer, client])
        with tarfile.open(options.output, "w:gz") as output:
            for name in ("raft", "states"):
                output.add(agent.data / name, name, filter=lambda file: None if "snapshots" in file.name else file)


if __name__ == "__main__":
    main()
