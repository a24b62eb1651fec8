"""The comparison at the end of a soak finds planted faults. The binary is in CURULE_BINARY."""

import os
import tempfile
import unittest
from pathlib import Path

from churn import APPLICATIONS, Instance
from deployment import WAIT, Deployment
from verdict import differences


class PlantedFaults(unittest.TestCase):
    def setUp(self) -> None:
        home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.deployment = Deployment(home, Path(os.environ["CURULE_BINARY"]))
        self.addCleanup(self.deployment.close)

        self.deployment.start(clients=1)
        WAIT.until("the cluster has settled", lambda: not any(differences(self.deployment, [])))

    def test_leftovers_and_missing_instances_are_named(self) -> None:
        server = self.deployment.servers[0]
        client = self.deployment.clients[0]
        lost = Instance(client, "lost", APPLICATIONS[0], secret="", accessor="", has_ttl=False)

        session = server.put("session/create")["ID"]
        server.put(f"kv/locks/a?acquire={session}")
        server.put("catalog/register", {"Node": "gone", "Address": client.address})
        client.put("agent/service/register", {"Name": "forgotten"})

        # Without a valid token, the agent cannot repair the catalog.
        client.put("agent/token/agent", {"Token": "unknown"})
        ghost = {"Service": {"Service": "ghost"}, "Check": {"Name": "ghost"}}
        server.put("catalog/register", {"Node": client.name, "SkipNodeUpdate": True, **ghost})

        expected = {
            f"sessions: {session} is left over",
            "locks: locks/a is left over",
            "nodes: gone is left over",
            "services of c1: forgotten is left over",
            "services of c1: lost is missing",
            "services of c1 at s3: ghost is left over",
            "checks of c1 at s3: ghost critical is left over",
        }
        WAIT.happens(lambda: expected <= set(differences(self.deployment, [lost])), 30)
        self.assertEqual(expected - set(differences(self.deployment, [lost])), set())
