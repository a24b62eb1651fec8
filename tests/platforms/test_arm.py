"""Servers for ARM and for x86-64 form one cluster, and open each other's data directories."""

import os
import tempfile
import unittest
from pathlib import Path

from agent import Agent, wait_until

X86, ARM = os.environ["CURULE_BINARY"], os.environ["START_OTHER"]


class Architectures(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def server(self, number, **config):
        slow = {"raft_multiplier": 5}
        server = Agent(self.home, f"s{number}", f"127.0.0.{number}", server=True, performance=slow, **config)
        self.addCleanup(server.kill)
        return server

    def test_a_data_directory_moves_in_both_directions(self):
        server, written = self.server(1, bootstrap_expect=1, raft_snapshot_threshold=5, raft_snapshot_interval="1s"), []
        for turn, binary in enumerate([X86, ARM, X86]):
            server.launch(binary)
            wait_until("it leads", lambda: server.put("kv/ready", b""))
            self.assertEqual(server.get("kv/key?keys") or [], written)
            self.assertEqual(len(server.get("agent/services")), turn)
            before = set(server.data.glob("raft/snapshots/*"))
            for number in range(10):
                written.append(f"key/{turn}/{number}")
                self.assertTrue(server.put(f"kv/{written[-1]}?flags={2**63 + number}", b"value"))
            self.assertTrue(server.put("agent/service/register", {"Name": f"web{turn}"}))
            wait_until("it has a new snapshot", lambda old=before: set(server.data.glob("raft/snapshots/*")) - old)
            written.append(f"key/{turn}/only in the log")
            self.assertTrue(server.put(f"kv/{written[-1].replace(' ', '%20')}", b"value"))
            self.assertEqual(server.get("kv/key/0/1")[0]["Flags"], 2**63 + 1)
            server.kill()

    def test_both_compute_the_same_state(self):
        servers = [
            self.server(number, bootstrap_expect=3, retry_join=["127.0.0.1"], retry_interval="1s")
            for number in (1, 2, 3)
        ]
        for server, binary in zip(servers, [X86, ARM, X86], strict=True):
            server.launch(binary)
        wait_until("there is a leader", lambda: servers[1].put("kv/a", b"1"))
        wait_until("it accepts the token", lambda: servers[1].get("agent/self"))
        self.assertEqual(
            servers[1].send("PUT", "agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}}), (200, b"")
        )
        self.assertTrue(servers[1].put("session/create", {}))
        paths = ["kv/?recurse", "health/service/web?", "session/list?", "acl/tokens?"]

        def views(server):
            return [server.get(f"{path}&stale") for path in paths]

        wait_until("all have applied it", lambda: all(views(servers[0])) and views(servers[0]) == views(servers[1]))
