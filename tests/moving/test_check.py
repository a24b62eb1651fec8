"""`migrate check` against real Consul."""

import json

from cluster import CONSUL, IS_OLD, ROOT, ClusterTest, curule, wait_until


class Check(ClusterTest):
    def check(self, *flags, token=ROOT, code=1):
        tls = ["-ca-file=consul-agent-ca.pem", "-client-cert=dc1-server-consul-0.pem"]
        tls += ["-client-key=dc1-server-consul-0-key.pem", "-tls-server-name=localhost"]
        flags = ["-http-addr=https://127.0.13.1:8501", f"-token={token}", "-format=json", *tls, *flags]
        report = json.loads(curule("migrate", "check", *flags, code=code, cwd=self.home))
        return {section: "\n".join(lines) for section, lines in report.items()}

    def tls_server(self, **config):
        curule("tls", "ca", "create", cwd=self.home)
        curule("tls", "cert", "create", "-server", cwd=self.home)
        files = {
            "ca_file": "consul-agent-ca",
            "cert_file": "dc1-server-consul-0",
            "key_file": "dc1-server-consul-0-key",
        }
        files = {key: f"{self.home}/{name}.pem" for key, name in files.items()}
        return self.server(CONSUL, ports={"https": 8501}, verify_incoming_https=True, **files, **config)

    def test_features_that_are_switched_off_do_not_block(self):
        off = {"enabled": False}
        self.tls_server(acl=off, connect=off, **({} if IS_OLD else {"peering": off}))
        self.check(code=0)

    def test_what_a_token_cannot_see_is_not_fine(self):
        server = self.tls_server()
        server.put("agent/service/register", {"Name": "db", "Port": 1, "Connect": {"SidecarService": {}}})
        blind = server.token("blind", 'service_prefix "db" { policy = "deny" }', "global-management")
        narrow = server.token("narrow", 'node_prefix "" { policy = "read" }')
        for token in ("", "unknown", blind, narrow):
            self.assertTrue(self.check(token=token)["Unchecked"])

    def test_blockers_are_named(self):
        server = self.tls_server()
        server.put("config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}})
        server.put("config", {"Kind": "service-defaults", "Name": "db", "Protocol": "http"})
        server.put("config", {"Kind": "service-resolver", "Name": "db", "ConnectTimeout": "7s"})
        server.put("config", {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]})
        server.put("config", {"Kind": "service-router", "Name": "db", "Routes": [{"Destination": {"NumRetries": 1}}]})
        intention = {"SourceName": "a", "DestinationName": "db", "SourceType": "consul", "Action": "deny"}
        wait_until("intentions are ready", lambda: server.ask("POST", "connect/intentions", intention))
        if not IS_OLD:
            server.put("config", {"Kind": "mesh", "TLS": {"Incoming": {"TLSMinVersion": "TLSv1_2"}}})
            server.put("config", {"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "external"}]})
            listener = {"Port": 1, "Protocol": "http", "Services": [{"Name": "db"}]}
            server.put("config", {"Kind": "ingress-gateway", "Name": "in", "Listeners": [listener]})
        self.check(code=0)
        server.put("agent/service/register", {"Name": "db", "Port": 1, "Connect": {"SidecarService": {}}})
        wait_until("the proxy is in the catalog", lambda: server.get("catalog/connect/db"))
        self.assertIn("Envoy", self.check()["Blockers"])
        self.assertIn("1.26.4", self.check("-envoy-version=1.26.4")["Blockers"])
        self.check("-envoy-version=1.32.0", code=0)
        if IS_OLD:
            return
        extension = {"Name": "builtin/aws/lambda", "Arguments": {"ARN": "arn:aws:lambda:us-east-1:1:function:f"}}
        server.put("config", {"Kind": "service-defaults", "Name": "function", "EnvoyExtensions": [extension]})
        server.put(
            "config",
            {"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "a", "Port": 1, "Protocol": "tcp"}]},
        )
        server.ask("POST", "peering/token", {"PeerName": "partner", "ServerExternalAddresses": ["127.0.0.1:1"]})
        blockers = self.check("-envoy-version=none")["Blockers"]
        self.assertIn("builtin/aws/lambda", blockers)
        for name in ("edge", "partner"):
            self.assertNotIn(name, blockers)
