"""Seeded random writes of every kind.

There are few names and values, so many writes change nothing. Many are check-and-set writes, which turn a wrong index
into wrong data. Refusals are expected: not every version has every feature.
"""

import base64
import random
from collections.abc import Sequence
from typing import Any

from agent import Agent

KEYS = ["a", "b", "dir/a", "dir/b", "dir/sub/a", "other/a"]
NODES = ["n1", "n1", "n1", "n2", "n2", "n3", "N3"]
SERVICES = ["web", "db", "api", "cache", "queue"]
CHECKS = ["c1", "c2", "serfHealth"]
# A well-formed token that no server has signed.
JWT = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJ0ZXN0In0.c2lnbmF0dXJl"
CERTIFICATE = """-----BEGIN CERTIFICATE-----
MIIBdTCCARugAwIBAgIUPVW+hFaRivFg5IwLPPXHFpz3hSwwCgYIKoZIzj0EAwIw
DzENMAsGA1UEAwwEdGVzdDAgFw0yNjEyMjUxMTU4MTVaGA8yMTI2MTIwMTExNTgx
NVowDzENMAsGA1UEAwwEdGVzdDBZMBMGByqGSM49AgEGCCqGSM49AwEHA0IABB8/
IVFCHUeTL+3rl9AkwPas3kHTp4P+1CUJ2u2+wYyyjWr+JABEJx93oSudtnPtM2I9
6cCn5GCKbBZzYTWftlSjUzBRMB0GA1UdDgQWBBRsweTbt6mqpC5qDGXlAxuOAQsl
2DAfBgNVHSMEGDAWgBRsweTbt6mqpC5qDGXlAxuOAQsl2DAPBgNVHRMBAf8EBTAD
AQH/MAoGCCqGSM49BAMCA0gAMEUCIFerw0t4s1KZ8fYDdD5rCAIMkz9CVFqDlSeZ
OKukhNGIAiEA5JFouD1If+g0odUi1WH2hoILtI+t6O7jNBZKneFXBAw=
-----END CERTIFICATE-----
"""

Json = dict[str, Any]


class Workload:
    def __init__(self, agent: Agent, seed: int, peer: Agent | None = None) -> None:
        self.agent, self.dice, self.peer = agent, random.Random(seed), peer

    def step(self) -> None:
        weights = {
            self.key: 24, self.session: 5, self.register: 18, self.deregister: 5, self.transaction: 14,
            self.config_entry: 16, self.intention: 6, self.acl: 9, self.legacy_token: 2, self.query: 3,
            self.autopilot: 1, self.coordinate: 1, self.manual_ips: 1, self.authority: 1, self.feature_gate: 0.3,
            self.peering: 20 if self.peer else 0, self.key_with_ttl: 5, self.key_history: 5,
            self.expel: 0.3, self.crash_loop: 1,
        }
        self.dice.choices(list(weights), list(weights.values()))[0]()

    def pick(self, *choices: Any) -> Any:
        return self.dice.choice(choices)

    def mostly(self, usual: Any, *others: Any) -> Any:
        return usual if self.dice.random() < 0.85 else self.pick(*others)

    def one_of(self, path: str, field: str = "", prefix: str = "") -> Json:
        """A stored object whose field has this prefix, or an empty one."""
        rows: Sequence[Json] = self.agent.get(path) or []
        rows = [row for row in rows if row.get(field, "").startswith(prefix)]
        return self.dice.choice(sorted(rows, key=lambda row: row["CreateIndex"]) or [{}])

    def expected_index(self, stored: Json | None) -> Any:
        index = (stored or {}).get("ModifyIndex", 0)
        return self.mostly(index, 0, max(index - 1, 1))

    def spelled(self, name: str) -> Any:
        return self.mostly(name, name.upper())

    def session_id(self) -> Any:
        return self.spelled(self.one_of("session/list", "Name", "random").get("ID", ""))

    def delete_all_keys(self) -> None:
        """`step` never does this, because other clients may have keys too."""
        self.agent.send("DELETE", "kv/?recurse")

    def key(self) -> None:
        key = self.pick(*KEYS)
        stored, path = self.one_of(f"kv/{key}"), f"kv/{key}?flags={self.mostly(0, 7)}"
        cas = f"{path}&cas={self.expected_index(stored)}"
        if self.dice.random() < 0.12:
            self.agent.send("DELETE", self.pick(path, cas, "kv/dir/?recurse", "kv/dir/sub?recurse"))
        else:
            acquire, release = f"{path}&acquire={self.session_id()}", f"{path}&release={stored.get('Session')}"
            self.agent.put(self.pick(path, cas, cas, acquire, release), self.pick(b"0", b"0", b"0", b"1", b""))

    def key_with_ttl(self) -> None:
        """The leader deletes keys with a short TTL, so they have names that nothing else uses."""
        key, ttl = self.pick((self.pick(*KEYS), "24h"), (f"dir/short/{self.pick(1, 2)}", self.pick("1s", "2s")))
        operation = {"KV": {"Verb": "set", "Key": key, "Value": "MA==", "TTL": ttl}}
        self.agent.put(*self.pick((f"kv/{key}?ttl={ttl}", self.pick(b"0", b"1")), ("txn", [operation])))

    def key_history(self) -> None:
        prefix, key = self.mostly("dir/", "a", "dir/sub/"), self.pick(*KEYS)
        limits = self.pick({}, {"MaxVersions": 3}, {"MaxBytes": 4096}, {"MaxAge": "1m"})
        to = self.dice.choice(self.agent.get(f"kv-history/{prefix}?recurse") or [{"Index": 2}])["Index"] - 1
        rollback = self.pick(f"{key}?to={to}", f"{prefix}?to={to}&recurse", f"{prefix}?to={to}&recurse&skip-unknown")
        self.agent.send(*self.mostly(
            self.pick(("PUT", f"kv-retention/{prefix}", limits), *[("PUT", f"kv-rollback/{rollback}")] * 2),
            ("DELETE", f"kv-retention/{prefix}"), ("DELETE", f"kv-history/{key}"), ("DELETE", f"kv-history/{prefix}?recurse")))

    def session(self) -> None:
        if self.dice.random() < 0.25:
            self.agent.put(f"session/destroy/{self.session_id()}")
            return
        self.agent.put("session/create", {
            "Name": "random", "Node": self.pick(*NODES), "Behavior": self.mostly("release", "delete"),
            "LockDelay": self.pick("0s", "1ms"), "NodeChecks": [],
            self.pick("Checks", "NodeChecks"): self.pick([], [self.pick(str, str.upper)(self.pick(*CHECKS))]),
        })

    def node(self) -> Json:
        name = self.pick(*NODES)
        number = self.pick(name[1], name[1], self.mostly(name[1], "1", "8", "9"))
        return {
            "Node": name, "ID": self.mostly(f"00000000-0000-0000-0000-00000000000{number}", ""),
            "Address": self.mostly("127.0.0.1", "127.0.0.2"), "Datacenter": "dc1",
            "TaggedAddresses": self.mostly(None, None, {}, {"wan": "127.0.0.3"}),
        }

    def service(self) -> Json:
        name = self.pick(*SERVICES)
        proxy = {"DestinationServiceName": name} | self.mostly(
            {}, {"Config": {}}, {"Upstreams": []}, {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 1}]})
        service: Json = self.pick(
            {"Service": name}, {"Service": name}, {"Service": "web"},
            {"Service": f"{name}-proxy", "Kind": "connect-proxy", "Proxy": proxy},
            self.pick({"Service": name, "Connect": {"Native": True}}, {"Service": "exit", "Kind": self.mostly("terminating-gateway", "")}),
        )
        variation: Json = self.pick(
            {"Tags": []}, {"Tags": []}, {"Tags": ["v1"]}, {"Meta": {}}, {"Meta": {"a": "b"}}, {"TaggedAddresses": {}},
            {"Port": 81}, {"Weights": {"Passing": 2, "Warning": 1}}, {"Locality": {"Region": "r"}}, {"ID": "shared"},
            {"Meta": {"consul-x": "refused"}}, {"Port": 0, "Ports": [{"Name": "http", "Port": 80, "Default": True}]},
        )
        return {"ID": service["Service"], "Port": 80} | service | self.dice.choice([{}, variation])

    def check(self, node: str, service: str) -> Json:
        variation: Json = self.mostly(
            {}, {"Output": "x"}, {"Type": "ttl"}, {"ServiceTags": []}, {"Definition": {"Header": {}}},
            {"Definition": {"TCP": "127.0.0.1:1", "Interval": "1s"}},
            # Sessions on its node then have an author for the timelines, as all writes of the catalog have.
            {"Type": "session", "Definition": {"SessionName": "random"}},
            {"Definition": {"TCP": "127.0.0.1:1", "SuccessBeforePassing": 2, "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 3}})
        name = f"of-{service}" if service else self.pick(*CHECKS)
        status = self.mostly("passing", "warning", "critical")
        return {"Node": node, "CheckID": name, "Name": name, "Status": status, "ServiceID": service} | variation

    def crash_loop(self) -> None:
        """Timelines fold these removals, keep their tokens, and hide the password."""
        description = f"job {self.dice.randrange(12)}"
        self.agent.put("acl/token", {"Description": description, "Policies": [{"Name": "global-management"}]})
        accessor = self.one_of("acl/tokens", "Description", description).get("AccessorID")
        secret = (self.agent.get(f"acl/token/{accessor}") or {}).get("SecretID", "")

        check = self.check("jobs", "job") | {"Status": "critical", "Output": "me:secret@tcp(db)"}
        instance = {"Node": "jobs", "Address": "127.0.0.1", "Service": {"Service": "job"}, "Check": check}
        self.agent.send("PUT", "catalog/deregister", {"Node": "jobs"}, secret)
        self.agent.put("catalog/register", instance)

    def register(self) -> None:
        node, service = self.node(), self.service()
        check = self.pick(None, self.check(node["Node"], ""), self.check(node["Node"], service["ID"]))
        self.agent.put("catalog/register", node | {
            "Service": self.mostly(service, None), "Check": check, "SkipNodeUpdate": self.mostly(False, True),
        } | self.mostly({}, {"NodeMeta": {"rack": "1"}}, {"Locality": {"Region": "r"}}))

    def deregister(self) -> None:
        what = self.pick({}, {"CheckID": self.pick(*CHECKS)}, *[{"ServiceID": self.service()["ID"]}] * 3)
        self.agent.put("catalog/deregister", {"Node": self.pick(*NODES)} | what)

    def transaction(self) -> None:
        operations = [self.pick(self.key_operation, self.catalog_operation)() for _ in range(self.pick(1, 1, 2, 3))]
        # This key shows for good whether the transaction succeeded.
        witness = {"KV": {"Verb": "set", "Key": f"transactions/{self.dice.randrange(30)}", "Flags": self.dice.randrange(999)}}
        self.agent.put("txn", [*operations, witness])

    def key_operation(self) -> Json:
        key = self.pick(*KEYS)
        stored = self.one_of(f"kv/{key}")
        return {"KV": {
            "Verb": self.pick("set", "cas", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree", "get",
                              "check-index", "check-session", "check-not-exists"),
            "Key": key, "Value": base64.b64encode(self.mostly(b"0", b"1")).decode(),
            "Index": self.expected_index(stored), "Session": stored.get("Session") or self.session_id(),
        }}

    def catalog_operation(self) -> Json:
        verb, node, service = self.pick("set", "cas", "cas", "cas", self.pick("delete", "delete-cas", "get")), self.node(), self.service()
        name = node["Node"]
        stored, check = self.agent.get(f"catalog/node/{name}") or {}, self.check(name, self.pick("", service["ID"]))
        node["ModifyIndex"] = self.expected_index(stored.get("Node"))
        service["ModifyIndex"] = self.expected_index(stored.get("Services", {}).get(service["ID"]))
        check["ModifyIndex"] = self.expected_index(self.one_of(f"health/node/{name}", "CheckID", check["CheckID"]))
        return self.dice.choice([
            {"Node": {"Verb": verb, "Node": node}}, {"Check": {"Verb": verb, "Check": check}},
            *[{"Service": {"Verb": verb, "Node": name, "Service": service}}] * 2,
        ])

    def config_entry(self) -> None:
        name, other, protocol = self.pick(*SERVICES[:3]), self.pick(*SERVICES), self.mostly("http", "tcp", "")
        access = self.mostly({"Action": self.pick("allow", "deny")}, {"Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/"}}]})
        kind, name, fields = self.pick(
            *[("service-defaults", name, {"Protocol": protocol})] * 3,
            ("proxy-defaults", "global", {"Config": {"protocol": protocol}}),
            ("service-resolver", name, self.pick(
                {"ConnectTimeout": "5s"}, {"Redirect": {"Service": other}}, {"Failover": {"*": {"Service": other}}})),
            ("service-router", name, {"Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": other}}]}),
            ("service-splitter", name, {"Splits": [{"Weight": 100, "Service": other}]}),
            ("service-intentions", self.mostly(name, "*"), {"Sources": [{"Name": other} | access]}),
            ("terminating-gateway", "exit", {"Services": [{"Name": self.mostly(other, "*")}]}),
            ("ingress-gateway", "entry", {"Listeners": [{"Port": 80, "Protocol": protocol, "Services": [{"Name": other}]}]}),
            self.newer_fields(name, other, protocol),
            self.pick(
                ("mesh", "mesh", self.pick({"TransparentProxy": {"MeshDestinationsOnly": True}}, {"TLS": {"Incoming": {"ECDHCurves": ["P-256"]}}})),
                ("exported-services", "default", {"Services": [{"Name": other, "Consumers": [{"Peer": "far"}]}]}),
                ("api-gateway", "edge", {"Listeners": [{"Name": "l", "Port": self.pick(80, 81), "Protocol": "tcp"}]}),
                ("tcp-route", "route", {"Parents": [{"Name": "edge"}], "Services": [{"Name": other}]}),
            ),
        )
        path = f"config/{kind}/{name}"
        cas = self.pick("", f"?cas={self.expected_index(self.agent.get(path))}")
        if self.dice.random() < 0.35:
            self.agent.send("DELETE", path + cas)
        else:
            self.agent.put("config" + cas, {"Kind": kind} | ({} if kind == "mesh" else {"Name": name}) | fields)

    def newer_fields(self, name: str, other: str, protocol: str) -> tuple[str, str, Json]:
        """An entry that needs feature level 4."""
        check = {"PassiveHealthCheck": {"Consecutive5xx": 3, "ConsecutiveGatewayFailure": 2, "EnforcingConsecutiveGatewayFailure": 50}}
        tls = {"TLS": {"SDS": {"ClusterName": "sds", "CertResource": "site"}}}
        service = {"Name": other, "Limits": {"MaxConnections": 9} | check} | tls
        listener = {"Name": "l", "Port": 80, "Protocol": self.pick("tcp", "grpc"), "MaxRequestHeadersKB": 96} | tls
        rule = {"Matches": [{"Headers": [{"Match": "present", "Name": "a", "Invert": True}]}], "Services": [service],
                "Filters": {"ExtAuthz": {"Enabled": False}, "ExtProc": [{"Mode": "override", "Overrides": {"Processing": {"Request": {"MaxBodyBytes": 9}}}}]}}
        entry: tuple[str, str, Json] = self.pick(
            ("service-defaults", name, {"Protocol": protocol, "MaxRequestHeadersKB": 96, "UpstreamConfig": {"Defaults": check | {"Limits": check}}}),
            ("ingress-gateway", "entry", {"Defaults": check}),
            ("api-gateway", "edge", {"Listeners": [listener], "TLS": {"Enabled": True}, "Defaults": check, "ExtAuthz": {"Enabled": True}}),
            ("http-route", "route", {"Parents": [{"Name": "edge"}], "Rules": [rule]}),
            ("tcp-route", "route", {"Parents": [{"Name": "edge"}], "Services": [service]}),
        )
        return entry

    def intention(self) -> None:
        source, destination = self.pick("*", *SERVICES[:2]), self.pick("*", *SERVICES[:4])
        action, stored = {"Action": self.pick("allow", "deny")}, self.one_of("connect/intentions")
        new = {"SourceName": source, "DestinationName": destination, "SourceType": "consul"} | action
        by_name, by_id = f"/exact?source={source}&destination={destination}", f"/{stored.get('ID')}"
        same_names = {field: stored.get(field) for field in ("SourceName", "DestinationName")}
        method, path, body = self.pick(
            ("POST", "", new), ("POST", "", new), ("PUT", by_id, new | self.pick({}, same_names)),
            ("DELETE", by_id, None), ("PUT", by_name, action), ("DELETE", by_name, None))
        self.agent.send(method, "connect/intentions" + path, body)

    def acl(self) -> None:
        name, links = f"random-{self.pick(1, 2, 3)}", self.pick([], [{"Name": f"random-{self.pick(1, 2)}"}])
        method = {"Host": "https://127.0.0.1:1", "CACert": CERTIFICATE, "ServiceAccountJWT": JWT}
        kind, plural, id_field, new = self.pick(
            ("policy", "policies", "ID", {"Name": name, "Rules": 'key_prefix "" { policy = "read" }'}),
            ("role", "roles", "ID", {"Name": name, "Policies": links}),
            ("token", "tokens", "AccessorID", {self.pick("Policies", "Roles"): links, "ServiceIdentities": [{"ServiceName": "web"}]}),
            ("auth-method", "auth-methods", "Name", {"Name": name, "Type": "kubernetes", "Config": method}),
            ("binding-rule", "binding-rules", "ID", {"AuthMethod": name, "BindType": "service", "BindName": "web"}),
        )
        description = {"Description": self.mostly("random", "random, changed")}
        path = f"acl/{kind}/{self.one_of(f'acl/{plural}', 'Description', 'random').get(id_field)}"
        again = ("PUT", path, (self.agent.get(path) or {}) | description)
        self.agent.send(*self.pick(*[("PUT", f"acl/{kind}", new | description), again] * 2, ("DELETE", path)))

    def legacy_token(self) -> None:
        secret = f"legacy-{self.pick(1, 2, 3)}"
        token = {"ID": secret, "Name": "random", "Type": self.mostly("client", "management"),
                 "Rules": self.pick("", 'key "" { policy = "read" }')}
        self.agent.put(self.pick("acl/create", "acl/update", f"acl/destroy/{secret}"), token)

    def query(self) -> None:
        stored = self.one_of("query")
        path = f"query/{self.spelled(stored.get('ID', ''))}"
        new = {"Name": self.pick("q1", "q2", "q3"), "Service": {"Service": "web"}} | self.pick(
            {}, {"Session": self.session_id()}, {"Template": {"Type": "name_prefix_match"}})
        self.agent.send(*self.pick(*[("POST", "query", new), ("PUT", path, stored)] * 2, ("PUT", path, new), ("DELETE", path)))

    def autopilot(self) -> None:
        path = "operator/autopilot/configuration"
        if stored := self.agent.get(path):
            self.agent.put(path + self.mostly(f"?cas={self.expected_index(stored)}", ""), stored | {"MaxTrailingLogs": self.pick(250, 251)})

    def coordinate(self) -> None:
        coordinate = {"Vec": [self.pick(0.0, 0.5)] * 8, "Error": 1.5, "Height": 0.25}
        self.agent.put("coordinate/update", {"Node": self.pick(*NODES), "Coord": coordinate})

    def manual_ips(self) -> None:
        addresses = self.pick([], ["127.0.0.5"], ["127.0.0.6", "127.0.0.5"])
        self.agent.put("internal/service-virtual-ip", {"Service": self.pick(*SERVICES), "ManualVIPs": addresses})

    def authority(self) -> None:
        if stored := self.agent.get("connect/ca/configuration"):
            change = self.pick({}, {"LeafCertTTL": self.pick("72h", "73h")}, {"PrivateKeyType": "ec", "PrivateKeyBits": self.pick(256, 384)})
            self.agent.put("connect/ca/configuration", {"Provider": "consul", "Config": stored["Config"] | change})
            self.agent.get(f"agent/connect/ca/leaf/{self.pick(*SERVICES)}")

    def feature_gate(self) -> None:
        for gate in self.agent.get("operator/features") or []:
            self.agent.put(f"operator/feature/{gate['Name']}", {"Enabled": self.pick(True, False)})

    def expel(self) -> None:
        """Releases below feature level 11 have no such route."""
        self.agent.send("POST", "operator/cluster/expel", {"Node": f"{self.dice.randrange(8):08x}-0000-4000-8000-000000000000"})

    def peering(self) -> None:
        """Changes a peering, or what the peer exports."""
        assert self.peer
        name, theirs = self.pick("east", "west"), Workload(self.peer, self.dice.getrandbits(32))
        acceptor, dialer = (self.agent, self.peer) if name == "east" else (self.peer, self.agent)
        action = self.dice.choices(["connect", "delete", "export", "change"], [3, 1, 1, 25])[0]
        if action == "connect":
            token = acceptor.call("POST", "peering/token", {"PeerName": name, "Meta": self.pick({}, {"a": "b"})})
            dialer.call("POST", "peering/establish", {"PeerName": name, **(token or {})})
        elif action == "delete":
            self.pick(acceptor, dialer).call("DELETE", f"peering/{name}")
        elif action == "export":
            services = [{"Name": self.pick("*", "*", *SERVICES), "Consumers": [{"Peer": "east"}, {"Peer": "west"}]}]
            self.peer.put("config", {"Kind": "exported-services", "Name": "default", "Services": services})
        else:
            self.dice.choices([theirs.register, theirs.deregister, theirs.authority], [20, 6, 1])[0]()
