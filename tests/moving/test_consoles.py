"""The routes of Consul's UI answer as Consul's do, whichever program the server and the client agent run."""

import unittest

from cluster import CONSUL, CURULE, IS_OLD, ClusterTest, wait_until

ROUTES = ["services", "services?filter=Service.Service==web", "node/far", "exported-services?peer=none"]
ROUTES += [f"service-topology/{name}?kind=" for name in ("web", "api", "db", "free", "new")]
ROUTES += ["service-topology/entry?kind=ingress-gateway", "gateway-intentions/exit"]
ROUTES += [f"gateway-services-nodes/{name}" for name in ("entry", "exit")]
VARYING = {"CreateIndex", "ModifyIndex", "Hash", "CreatedAt", "UpdatedAt", "TaggedAddresses"}


def comparable(value):
    if isinstance(value, list):
        return [comparable(item) for item in value if not isinstance(item, dict) or item.get("Name") != "consul"]
    if isinstance(value, dict):
        return {name: comparable(item) for name, item in value.items() if name not in VARYING and item not in (None, "", {}, [])}
    return value


def fill(server):
    def register(name, status="passing", **fields):
        check = {"CheckID": name, "Name": name, "Status": status, "ServiceID": name}
        service = {"ID": name, "Service": name, "Port": 80, **fields}
        server.put("catalog/register", {"Node": "far", "Address": "127.0.0.9", "Service": service, "Check": check})

    for kind, name, fields in [
        ("proxy-defaults", "global", {"Config": {"protocol": "http"}}),
        ("service-resolver", "virtual", {"Redirect": {"Service": "db"}}),
        ("service-intentions", "api", {"Sources": [{"Name": "web", "Action": "allow"}, {"Name": "free", "Action": "allow"}]}),
        ("service-intentions", "db", {"Sources": [{"Name": "*", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]}]}),
        ("service-intentions", "outside", {"Sources": [{"Name": "api", "Action": "deny"}]}),
        ("ingress-gateway", "entry", {"Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "web"}]}]}),
        ("terminating-gateway", "exit", {"Services": [{"Name": "outside"}]}),
    ]:
        server.put("config", {"Kind": kind, "Name": name, **fields})
    for name, upstreams in {"web": ["api"], "api": ["virtual", "outside"], "db": [], "free": []}.items():
        register(name, Tags=["b", "a"], Meta={"external-source": "nomad"})
        proxy = {"DestinationServiceName": name, "DestinationServiceID": name, "Mode": "transparent" if name == "free" else ""}
        proxy["Upstreams"] = [{"DestinationName": upstream, "LocalBindPort": 1 + at} for at, upstream in enumerate(upstreams)]
        register(f"{name}-proxy", "critical" if name == "api" else "passing", Kind="connect-proxy", Proxy=proxy)
    register("outside")
    register("entry", Kind="ingress-gateway")
    register("exit", Kind="terminating-gateway")


@unittest.skipIf(IS_OLD, "this Consul lacks most of these routes")
class Consoles(ClusterTest):
    maxDiff = None

    def test_the_answers_are_consuls(self):
        answers = []
        for ours, theirs in [(CONSUL, CURULE), (CURULE, CONSUL)]:
            self.count, self.home = 0, self.home / "next"
            self.home.mkdir()
            agents = [self.server(ours), self.agent(theirs).ready()]
            wait_until("intentions can be written", lambda: agents[0].get("connect/ca/roots")["Roots"])
            fill(agents[0])
            for agent in agents:
                answers.append({route: comparable(agent.get("internal/ui/" + route)) for route in ROUTES})
                self.assertEqual([node["Node"] for node in agent.get("internal/ui/nodes")], ["far", "n1", "n2"])
            for agent in agents:
                agent.kill()
        for number, answer in enumerate(answers[1:], 1):
            for route in ROUTES:
                with self.subTest(route=route, agent=number):
                    self.assertEqual(answer[route], answers[0][route])
