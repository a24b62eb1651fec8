"""The views of the mesh and the overview, in two datacenters and with restricted tokens."""

import os
import subprocess
from pathlib import Path

from agent import ROOT, Agent
from deployment import TwoDatacenters, wait_until
from harness.ports import free_port
from playwright.sync_api import expect

ENVOY = Path(".venv/envoy/bin/envoy")
VIEWS = ["overview", "intentions", "config", "gateways", "peers", "certificates"]
VIEWS += [f"services/api/{page}" for page in ("instances", "topology", "intentions", "routing")]


def with_sidecar(agent: Agent, name: str, *upstreams: str) -> None:
    listed = [{"DestinationName": upstream, "LocalBindPort": free_port()} for upstream in upstreams]
    check = {"TTL": "1h", "Status": "passing"}
    agent.register(name, Connect={"SidecarService": {"Port": free_port(), "Proxy": {"Upstreams": listed}, "Check": check}})


class Mesh(TwoDatacenters):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for name, upstreams in {"web": ["api"], "batch": ["api"], "api": ["db", "cache"], "db": [], "cache": []}.items():
            with_sidecar(cls.agent, name, *upstreams)
        with_sidecar(cls.second, "api")
        with_sidecar(cls.second, "report", "api")
        rule = {"Action": "allow", "HTTP": {"PathPrefix": "/v1"}}
        splits = [{"Weight": 90, "ServiceSubset": "old"}, {"Weight": 10, "ServiceSubset": "new"}]
        subsets = {name: {"Filter": f"{name} in Service.Tags"} for name in ("old", "new")}
        entries: list[tuple[str, str, dict[str, object]]] = [
            ("proxy-defaults", "global", {"Config": {"protocol": "http"}}),
            ("service-intentions", "api", {"Sources": [{"Name": "web", "Action": "allow"}]}),
            ("service-intentions", "db", {"Sources": [{"Name": "api", "Permissions": [rule]}]}),
            ("service-resolver", "api", {"Subsets": subsets, "Failover": {"*": {"Datacenters": ["dc2"]}}}),
            ("service-splitter", "api", {"Splits": splits}),
            ("service-router", "api", {"Routes": [{"Match": {"HTTP": {"PathPrefix": "/db"}}, "Destination": {"Service": "db"}}]}),
            ("ingress-gateway", "entry", {"Listeners": [{"Port": 8080, "Protocol": "http", "Services": [{"Name": "web"}]}]}),
        ]
        for kind, name, fields in entries:
            cls.agent.call("PUT", "/v1/config", {"Kind": kind, "Name": name, **fields})
        cls.agent.call("PUT", "/v1/agent/service/register", {"Name": "entry", "Kind": "ingress-gateway", "Port": 1})

    def cards(self, title: str) -> list[str]:
        column = self.view.get_by_role("region", name=title, exact=True)
        expect(column).to_be_visible()
        return [" ".join(text.split()) for text in column.get_by_role("listitem").all_inner_texts()]

    def test_every_view_opens_in_both_datacenters_and_with_a_restricted_token(self) -> None:
        limited = self.restricted("limited", 'service "api" { policy = "read" } node_prefix "" { policy = "read" }')
        for token, go in [(ROOT, self.go), (ROOT, self.go_to_second), (limited, self.go)]:
            self.use(token)
            for view in VIEWS:
                with self.subTest(view=view, token=token, go=go.__name__):
                    go(view)
                    expect(self.view.locator("h1")).to_be_visible()
                    expect(self.view.get_by_text("Loading…")).to_have_count(0)
                    expect(self.view.get_by_text("can't be shown")).to_have_count(0)
                    if go == self.go and token == ROOT:
                        self.assert_accessible()
        self.go("services/api/topology")
        expect(self.view.get_by_text("Some entries are left out")).to_be_visible()
        self.assertEqual(self.cards("Callers"), [])
        self.go("overview")
        expect(self.view.get_by_role("listitem").filter(has_text="Servers")).to_contain_text("This requires operator:read")
        expect(self.view.locator("h1")).not_to_contain_text("All is well")

    def test_the_topology_follows_intentions(self) -> None:
        self.go("services/api/topology")
        self.assertEqual([card.split()[1:3] for card in self.cards("Callers")], [["batch", "denied"], ["web", "allowed"]])
        self.assertEqual([card.split()[1:3] for card in self.cards("Upstreams")], [["cache", "denied"], ["db", "by"]])
        expect(self.view.locator("path.denied")).to_have_count(2)
        self.view.get_by_role("region", name="Callers").get_by_role("link", name="denied").click()
        self.button("Save").click()
        self.reported("The intention is saved.")
        self.page.go_back()
        expect(self.view.locator("path.allowed")).to_have_count(2)
        self.agent.call("DELETE", "/v1/connect/intentions/exact?source=batch&destination=api")
        expect(self.view.locator("path.allowed")).to_have_count(1)
        self.go_to_second("services/api/topology")
        self.assertEqual([card.split()[1] for card in self.cards("Callers")], ["report"])

    def test_a_check_names_what_decides(self) -> None:
        self.go("intentions")
        for source, destination, answer in [
            ("web", "api", "Yes The intention web → api"), ("api", "db", "It depends on the request"), ("db", "web", "No No intention"),
        ]:
            self.page.get_by_label("Caller").fill(source)
            self.page.get_by_label("Called service").fill(destination)
            self.button("Check").click()
            expect(self.view.locator("p[role=status]")).to_contain_text(answer)

    def test_the_routing_shows_routes_shares_and_failover(self) -> None:
        self.go("routing-config/api")
        self.assertEqual(self.cards("Routes, first match"), ["/db…", "/…"])
        self.assertEqual(self.cards("Shares"), ["100%", "90%", "10%"])
        self.assertEqual(self.cards("Targets")[1], "api (old) in dc1 fails over to api (old) in dc2")

    def test_a_gateway_lists_its_services_and_leads_to_its_entry(self) -> None:
        self.go("gateways")
        expect(self.view.get_by_role("listitem")).to_contain_text("web http on port 8080")
        self.link("Configuration").click()
        expect(self.view.get_by_role("heading", name="entry")).to_be_visible()
        self.go_to_second("gateways")
        expect(self.view.get_by_text("No gateways")).to_be_visible()

    def test_a_peer_is_added_and_deleted(self) -> None:
        far = Agent(f"-grpc-tls-port={free_port()}", node="far")
        self.addCleanup(far.stop)
        wait_until("it has a CA", lambda: far.call("POST", "/v1/peering/token", {"PeerName": "near"}))
        self.go_to_second("peers")
        self.button("Add a peer…").click()
        self.page.get_by_label("Name of the peer").fill("far")
        self.page.get_by_label("Token from").fill(far.call("POST", "/v1/peering/token", {"PeerName": "near"})["PeeringToken"])
        self.confirm("Add")
        expect(self.view.get_by_role("cell", name="active")).to_be_visible()
        self.assertEqual(self.agent.call("GET", "/v1/peerings"), [])
        self.button("Delete far").click()
        self.confirm("Delete")
        expect(self.view.get_by_text("No peers")).to_be_visible()

    def test_a_service_is_as_healthy_as_its_real_sidecar(self) -> None:
        if not ENVOY.exists():
            self.skipTest("Envoy is not installed")
        ports = {name: free_port() for name in ("grpc", "proxy", "admin")}
        settings = f'-hcl=acl {{ enabled = true tokens {{ agent = "{ROOT}" }} }}'
        mode = ("-bind=127.0.0.1", f"-retry-join=127.0.0.1:{self.agent.serf}")
        client = Agent(settings, f"-grpc-port={ports['grpc']}", token=ROOT, node="client", mode=mode)
        self.addCleanup(client.stop)
        client.wait()
        check = {"Name": "Envoy listens", "TCP": f"127.0.0.1:{ports['proxy']}", "Interval": "1s"}
        client.register("shop", Connect={"SidecarService": {"Port": ports["proxy"], "Checks": [check]}})
        self.go("services?status=critical")
        expect(self.link("shop")).to_be_visible()
        self.go("overview")
        expect(self.view.locator("h1")).to_contain_text("Something is wrong")
        self.link("shop").click()
        expect(self.view.get_by_text("Through the mesh, they reach 0 of 1 proxy.")).to_be_visible()
        flags = [f"-http-addr={client.address}", f"-token={ROOT}", f"-grpc-addr=127.0.0.1:{ports['grpc']}"]
        flags += [f"-admin-bind=127.0.0.1:{ports['admin']}", f"-envoy-binary={ENVOY}", "-sidecar-for=shop-1", "--", "--disable-hot-restart"]
        envoy = self.enterContext(subprocess.Popen([os.environ["CURULE_BIN"], "connect", "envoy", *flags], stderr=subprocess.DEVNULL))
        self.addCleanup(envoy.terminate)
        expect(self.view.get_by_text("Through the mesh, they reach 1 of 1 proxy.")).to_be_visible()
        self.go("services?status=passing")
        expect(self.link("shop")).to_be_visible()
        client.process.may_end = True
        client.call("PUT", "/v1/agent/leave")
