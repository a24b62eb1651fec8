"""TTLs and the history of keys next to real Consul, which has neither."""

import requests
from cluster import CONSUL, CURULE, ROOT, ClusterTest, curule, wait_until


def snapshot(verb, agent, file):
    curule("snapshot", verb, f"-http-addr={agent.address}:8500", f"-token={ROOT}", file)


class KeyExtensions(ClusterTest):
    def test_consul_restores_an_archive_and_drops_them(self):
        # Consul 1.7 does not know the records of a newer mesh.
        ours = self.server(CURULE, connect={"enabled": False})
        ours.put("kv-retention/app/")
        for value in (1, 2):
            ours.put("kv/app/a?ttl=1h", value)
        snapshot("save", ours, self.home / "ours.snap")
        ours.kill()

        theirs = self.server(CONSUL, connect={"enabled": False})
        snapshot("restore", theirs, self.home / "ours.snap")
        self.assertEqual(theirs.get("kv/app/a?raw"), 2)
        snapshot("save", theirs, self.home / "theirs.snap")
        theirs.kill()

        ours.start(CURULE).ready()
        snapshot("restore", ours, self.home / "theirs.snap")
        self.assertEqual((ours.get("kv-retention/"), ours.get("kv/app/a")[0].get("TTL")), ([], None))

    def test_a_ttl_is_refused_with_consuls_servers(self):
        server = self.server(CONSUL)
        client = self.agent(CURULE).ready()
        transaction = [{"KV": {"Verb": "set", "Key": "a", "TTL": "1h"}}]
        for path, body in [("kv/a?ttl=1h", 1), ("txn", transaction), ("kv-retention/a", {})]:
            with self.assertRaisesRegex(requests.HTTPError, "needs Curule servers"):
                client.put(path, body)
        # Consul would ignore the TTL, so the command asks first.
        curule("kv", "put", f"-http-addr={server.address}:8500", f"-token={ROOT}", "-ttl=1h", "a", "1", code=1)
        with self.assertRaisesRegex(requests.HTTPError, "404"):
            server.get("kv/a")

    def test_consuls_client_agent_sees_a_key_expire_and_keeps_its_services(self):
        server = self.server(CURULE)
        client = self.agent(CONSUL).ready()
        server.put("kv/stays", 1)
        server.put("kv/goes?ttl=1s", 1)
        wait_until("the key has expired", lambda: client.get("kv/?keys") == ["stays"])
        client.put("agent/service/register", {"Name": "web"})
        wait_until("the service is in the catalog", lambda: server.get("catalog/service/web"))
        with self.assertRaisesRegex(requests.HTTPError, "runs Consul"):
            server.put("agent/service/deregister/web?anywhere")
