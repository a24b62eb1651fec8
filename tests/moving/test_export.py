"""Real Consul reads what `export` writes."""

import requests
from cluster import CONSUL, CURULE, EXPORT, ROOT, ClusterTest
from cluster import convert_servers, curule, replace_client, replace_servers, wait_for_voters, wait_until

NO_ACLS = {"enabled": False}


def is_allowed(agent, source):
    return agent.get(f"connect/intentions/check?source={source}&destination=db")["Allowed"]


class Export(ClusterTest):
    def test_a_state_that_curule_created_works_in_consul(self):
        server = self.server(CURULE)
        header = {"Action": "deny", "HTTP": {"Header": [{"Name": "user", "Exact": "eve", "IgnoreCase": True}]}}
        sources = [
            {"Name": "bad", "Action": "deny"},
            {"Name": "*", "Action": "allow"},
            {"Name": "l7", "Permissions": [header]},
        ]
        for entry in [
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
            {"Kind": "service-defaults", "Name": "db", "Protocol": "http"},
            {"Kind": "service-resolver", "Name": "db", "ConnectTimeout": "7s"},
            {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]},
            {"Kind": "service-router", "Name": "db", "Routes": [{"Destination": {"RequestTimeout": "3s"}}]},
            {"Kind": "service-intentions", "Name": "db", "Sources": sources},
            {"Kind": "mesh", "TransparentProxy": {"MeshDestinationsOnly": True}},
            {"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "external"}]},
            {
                "Kind": "ingress-gateway",
                "Name": "in",
                "Listeners": [{"Port": 1, "Protocol": "http", "Services": [{"Name": "db"}]}],
            },
            {"Kind": "file-system-certificate", "Name": "files", "Certificate": "/a", "PrivateKey": "/b"},
        ]:
            server.put("config", entry)
        server.put("agent/service/register", {"Name": "db", "Port": 1, "Connect": {"SidecarService": {}}})
        server.ask("POST", "query", {"Name": "query", "Service": {"Service": "db"}})
        templated = [{"TemplateName": "builtin/node", "TemplateVariables": {"Name": "other"}}]
        server.put("acl/role", {"Name": "role", "TemplatedPolicies": templated})
        tokens = [
            server.put("acl/token", {"Roles": [{"Name": "role"}], "ExpirationTTL": "1h"})["SecretID"],
            server.put("acl/token", {"NodeIdentities": [{"NodeName": "other", "Datacenter": "dc1"}]})["SecretID"],
            server.put("acl/create", {"Type": "client", "Rules": 'node "oth" { policy = "write" }'})["ID"],
        ]
        root = wait_until("there is a root", lambda: server.get("connect/ca/roots")["ActiveRootID"])

        replace_servers([server], CONSUL, "-accept-losses")
        self.assertEqual([is_allowed(server, source) for source in ("bad", "l7", "good")], [False, False, True])
        self.assertEqual(server.get("config/service-resolver/db")["ConnectTimeout"], "7s")
        self.assertEqual(server.get("discovery-chain/db")["Chain"]["Protocol"], "http")
        wait_until("the query finds the service", lambda: server.get("query/query/execute")["Nodes"])
        wait_until("Consul signs certificates", lambda: server.get("agent/connect/ca/leaf/db"))
        self.assertEqual(server.get("connect/ca/roots")["ActiveRootID"], root)
        for token in tokens:
            server.put("catalog/register", {"Node": "other", "Address": "127.0.0.9"}, token=token)
            with self.assertRaisesRegex(requests.HTTPError, "403"):
                server.put("kv/a", 1, token=token)
        server.put("kv/after", 1)
        server.kill()
        self.assertEqual(server.start(CONSUL).ready().get("kv/after?raw"), 1)

        replace_servers([server], CURULE)
        self.assertEqual((server.get("kv/after?raw"), is_allowed(server, "bad")), (1, False))

    def test_joining_servers_wait_for_the_first_and_are_never_empty(self):
        behind = self.server(CURULE, acl=NO_ACLS)
        servers = [behind] + [self.agent(CURULE, server=True, acl=NO_ACLS) for _ in range(2)]
        wait_for_voters(servers)
        behind.ask("POST", "connect/intentions", {"SourceName": "bad", "DestinationName": "db", "Action": "deny"})
        behind.kill()
        wait_until("the others write", lambda: servers[1].put("kv/late", 1))
        first, *others = convert_servers(servers, *EXPORT)
        self.assertIn(behind, others)
        for server in others:
            server.start(CONSUL)
            stats = wait_until("it has started", lambda: server.get("agent/self"))["Stats"]["raft"]
            self.assertNotIn("Suffrage:Voter", stats["latest_configuration"])
        first.start(CONSUL)
        for server in servers:
            [intentions] = wait_until("it responds", lambda: [server.get("connect/intentions?stale")])
            self.assertEqual([intention["Action"] for intention in intentions], ["deny"])
        wait_for_voters(servers)
        wait_until("the last write arrives", lambda: behind.get("kv/late?stale"))

    def test_consul_restores_a_converted_archive(self):
        ours, theirs = self.server(CURULE), self.server(CONSUL, retry_join=[])
        ours.put("kv/a", 1)
        saved, converted = self.home / "saved.snap", self.home / "converted.snap"
        curule("snapshot", "save", f"-http-addr={ours.address}:8500", f"-token={ROOT}", saved)
        self.assertIn("nothing", curule(*EXPORT, saved, converted))
        curule("snapshot", "restore", f"-http-addr={theirs.address}:8500", f"-token={ROOT}", converted)
        self.assertEqual(theirs.get("kv/a?raw"), 1)

    def test_client_agents_read_and_remove_each_others_registrations(self):
        self.server(CONSUL, acl=NO_ACLS)
        client = self.agent(CONSUL, acl=NO_ACLS, services=[{"name": "configured"}]).ready()
        client.put("agent/service/maintenance/configured?enable=true")
        for binary in (CURULE, CONSUL):
            for name in ("kept", "removed"):
                client.put("agent/service/register", {"Name": name, "Check": {"TTL": "1h"}})
                client.put(f"agent/check/warn/service:{name}")
            client.put("agent/check/register", {"Name": "http", "HTTP": "http://127.0.0.1:1", "Interval": "1s"})
            replace_client(client, binary)
            client.put("agent/service/deregister/removed")
            client.kill()
            client.start(binary).ready()
            self.assertEqual(
                {name: check["Status"] for name, check in client.get("agent/checks").items()},
                {"service:kept": "warning", "_service_maintenance:configured": "critical", "http": "critical"},
            )

    def test_sidecars_and_newer_kinds_of_checks_go_back(self):
        self.server(CONSUL, acl=NO_ACLS)
        client = self.agent(CURULE, acl=NO_ACLS).ready()
        proxy = {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 2}], "Config": {"a": 0}}
        check = {"H2PING": "127.0.0.1:1", "Interval": "1s"}
        client.put(
            "agent/service/register",
            {"Name": "web", "Port": 1, "Check": check, "Connect": {"SidecarService": {"Proxy": proxy}}},
        )
        before = set(client.get("agent/checks"))
        replace_client(client, CONSUL, "-accept-losses")
        self.assertEqual(set(client.get("agent/checks")), before)
        self.assertEqual(client.get("agent/checks")["service:web"]["Status"], "critical")
        self.assertEqual(client.get("agent/service/web-sidecar-proxy")["Proxy"]["Upstreams"][0]["LocalBindPort"], 2)
