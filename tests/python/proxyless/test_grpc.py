"""gRPC's own xDS client finds services through a client agent, with ACLs.

Needs grpcio, and the binary in CURULE_BINARY.
"""

import collections
import json
import os
import socket
import subprocess
import tempfile
import threading
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from harness.agents import LoopbackAgent
from harness.ports import free_network
from harness.waiting import Wait

ROOT, DNS = "11111111-2222-3333-4444-555555555555", "22222222-2222-3333-4444-555555555555"
RULES = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" } service "secret" { policy = "deny" }'
PATIENCE_S = 60
HOME = tempfile.TemporaryDirectory()
NETWORK = free_network()

eventually = Wait(PATIENCE_S, 0.05, (OSError, grpc.RpcError)).until


class Agent(LoopbackAgent):
    def __init__(self, name, host, **config):
        tokens = {"initial_management": ROOT, "agent": ROOT, "dns": DNS}
        config["acl"] = {"enabled": True, "default_policy": "deny", "tokens": tokens}
        super().__init__(Path(HOME.name), name, f"{NETWORK}.{host}", ports={"grpc": 8502, "grpc_tls": -1}, **config)

    def start(self):
        self.launch(os.environ["CURULE_BINARY"])

    def put(self, path, body=None):
        data = b"" if body is None else json.dumps(body).encode()
        request = urllib.request.Request(
            f"http://{self.address}:8500/v1/{path}", data, {"X-Consul-Token": ROOT}, method="PUT"
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=30):
            return True

    def bootstrap(self, *flags):
        command = [os.environ["CURULE_BINARY"], "connect", "grpc-bootstrap", f"-grpc-addr={self.address}:8502", *flags]
        return subprocess.run(command, check=True, capture_output=True, text=True).stdout


SERVER = Agent("server", 1, server=True, bootstrap_expect=1)
CLIENT = Agent("client", 2, retry_join=[SERVER.address], retry_interval="1s")


def setUpModule():
    unittest.addModuleCleanup(HOME.cleanup)
    for agent in (SERVER, CLIENT):
        agent.start()
        unittest.addModuleCleanup(agent.kill)
    eventually("the cluster is ready", lambda: CLIENT.put("acl/policy", {"Name": "dns", "Rules": RULES}))
    CLIENT.put("acl/token", {"SecretID": DNS, "Policies": [{"Name": "dns"}]})
    CLIENT.put("config", {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "grpc"}})
    os.environ["GRPC_XDS_BOOTSTRAP_CONFIG"] = CLIENT.bootstrap()


class Instance(grpc.GenericRpcHandler):
    """Answers each method with its ID. `Slow` takes long, and `Flaky` fails every second time."""

    def __init__(self, service, name, **fields):
        self.name, self.id, self.calls = name, f"{service}-{name}", 0
        self.server = grpc.server(ThreadPoolExecutor(8), [self])
        self.port = self.server.add_insecure_port(f"{CLIENT.address}:0")
        self.server.start()
        check = {"TTL": "1h", "Status": "passing"}
        CLIENT.put(
            "agent/service/register", {"ID": self.id, "Name": service, "Port": self.port, "Check": check, **fields}
        )

    def service(self, details):
        def answer(_request, context):
            self.calls += 1
            if details.method.endswith("Slow"):
                ended = threading.Event()
                context.add_callback(ended.set)
                ended.wait(PATIENCE_S)
            if details.method.endswith("Flaky") and self.calls % 2:
                context.abort(grpc.StatusCode.UNAVAILABLE, "try again")
            return self.name.encode()

        return grpc.unary_unary_rpc_method_handler(answer)

    def set(self, verdict):
        CLIENT.put(f"agent/check/{verdict}/service:{self.id}")


def call(channel, method="Hello", **options):
    return channel.unary_unary(f"/test.Greeter/{method}")(b"", **options).decode()


def shares(channel, calls=60, **options):
    return collections.Counter(call(channel, timeout=PATIENCE_S, **options) for _ in range(calls))


class Proxyless(unittest.TestCase):
    def instance(self, service, name, **fields):
        instance = Instance(service, name, **fields)
        self.addCleanup(instance.server.stop, None)
        return instance

    def channel(self, service, bootstrap=None):
        option = "grpc.TEST_ONLY_DO_NOT_USE_IN_PROD.xds_bootstrap_config"
        options = [("grpc.enable_http_proxy", 0), *([(option, bootstrap)] if bootstrap else [])]
        channel = grpc.insecure_channel(f"xds:///{service}", options)
        self.addCleanup(channel.close)
        return channel

    def reaches(self, channel, names, **options):
        eventually(f"calls reach {names}", lambda: set(shares(channel, **options)) == set(names))

    def assert_has_no_instances(self, channel, service):
        def fails():
            try:
                call(channel, timeout=PATIENCE_S)
            except grpc.RpcError as error:
                return error.code() == grpc.StatusCode.UNAVAILABLE and f"EDS resource {service}." in error.details()

        eventually(f"{service} has no instances", fails)

    def tearDown(self):
        for agent in (SERVER, CLIENT):
            self.assertNotIn("rejected a resource", agent.log.read_text())

    def test_an_unknown_service_fails_until_it_is_registered_and_calls_follow_its_health(self):
        channel = self.channel("greeter")
        self.assert_has_no_instances(channel, "greeter")
        one, _two = self.instance("greeter", "1"), self.instance("greeter", "2")
        self.instance("greeter", "3", Address="localhost")
        self.reaches(channel, "12")
        self.reaches(self.channel("Greeter:50051", SERVER.bootstrap()), "12")
        one.set("fail")
        self.reaches(channel, "2")
        one.set("pass")
        self.reaches(channel, "12")

    def test_a_rolling_deployment_under_load_fails_no_call(self):
        old = [self.instance("rolling", name, Tags=["old"]) for name in "12"]
        channel, stop = self.channel("rolling"), threading.Event()
        self.reaches(channel, "12")

        def load():
            while not stop.is_set():
                call(channel, timeout=PATIENCE_S)

        with ThreadPoolExecutor(3) as pool:
            callers = [pool.submit(load) for _ in range(3)]
            try:
                for instance, name, expected in zip(old, "34", ["23", "34"], strict=True):
                    self.instance("rolling", name, Tags=[name])
                    eventually("the new instance gets calls", lambda name=name: name in shares(channel))
                    CLIENT.put(f"agent/service/deregister/{instance.id}")
                    self.reaches(channel, expected)
                    instance.server.stop(PATIENCE_S).wait()
                subsets = {f"v{name}": {"Filter": f'"{name}" in Service.Tags'} for name in "34"}
                for name in "343":
                    resolver = {"Subsets": subsets, "DefaultSubset": f"v{name}"}
                    CLIENT.put("config", {"Kind": "service-resolver", "Name": "rolling", **resolver})
                    self.reaches(channel, name)
                CLIENT.kill()
                CLIENT.start()
                eventually(
                    "the agent is back", lambda: CLIENT.put("config", {"Kind": "service-resolver", "Name": "rolling"})
                )
                self.reaches(channel, "34")
            finally:
                stop.set()
            for caller in callers:
                caller.result()

    def test_weights_and_splits_divide_the_calls(self):
        self.instance("shop", "1", Tags=["v1"], Weights={"Passing": 9, "Warning": 1})
        self.instance("shop", "2", Tags=["v2"])
        channel = self.channel("shop")
        eventually("the weights apply", lambda: 10 < shares(channel, 400)["2"] < 80)
        subsets = {name: {"Filter": f"{name} in Service.Tags"} for name in ("v1", "v2")}
        CLIENT.put("config", {"Kind": "service-resolver", "Name": "shop", "Subsets": subsets})
        splits = [{"Weight": 10, "ServiceSubset": "v1"}, {"Weight": 90, "ServiceSubset": "v2"}]
        CLIENT.put("config", {"Kind": "service-splitter", "Name": "shop", "Splits": splits})
        eventually("the split applies", lambda: 10 < shares(channel, 400)["1"] < 80)

    def test_routes_timeouts_and_retries_apply_beside_what_grpc_lacks(self):
        self.instance("api", "1")
        self.instance("beta", "2")
        unsupported = {"Service": "beta", "PrefixRewrite": "/x", "RequestHeaders": {"Set": {"a": "b"}}}
        routes = [
            ({"PathPrefix": "/", "QueryParam": [{"Name": "a", "Present": True}]}, unsupported),
            ({"Methods": ["GET"]}, {"Service": "beta"}),
            ({"Methods": ["POST"], "Header": [{"Name": "X-Beta", "Exact": "1"}]}, {"Service": "beta"}),
            ({"PathExact": "/test.Greeter/Slow"}, {"RequestTimeout": "200ms"}),
            ({"PathRegex": ".*Flaky"}, {"NumRetries": 2, "RetryOn": ["unavailable"], "RetryOnStatusCodes": [503]}),
        ]
        routes = [{"Match": {"HTTP": match}, "Destination": destination} for match, destination in routes]
        CLIENT.put("config", {"Kind": "service-router", "Name": "api", "Routes": routes})
        channel = self.channel("api")
        self.reaches(channel, "1")
        self.reaches(channel, "2", metadata=[("x-beta", "1")])
        self.assertEqual(shares(channel, 4, method="Flaky"), {"1": 4})
        with self.assertRaises(grpc.RpcError) as raised:
            call(channel, "Slow")
        self.assertEqual(raised.exception.code(), grpc.StatusCode.DEADLINE_EXCEEDED)

    def test_failover_and_every_policy_work(self):
        main, _spare = self.instance("main", "1"), self.instance("spare", "2")
        hashed = {"HashPolicies": [{"Field": "header", "FieldValue": "X-User"}, {"SourceIP": True}]}
        for policy in ["least_request", "random", "ring_hash", "maglev"]:
            balancer = {"Policy": policy, **(hashed if policy in ("ring_hash", "maglev") else {})}
            failover = {"*": {"Targets": [{"Datacenter": "nowhere"}, {"Service": "spare"}]}}
            CLIENT.put(
                "config", {"Kind": "service-resolver", "Name": "main", "Failover": failover, "LoadBalancer": balancer}
            )
            channel = self.channel("main")
            for verdict, name in [("fail", "2"), ("pass", "1")]:
                main.set(verdict)
                self.reaches(channel, name)

    def test_the_token_decides_and_the_mesh_is_not_offered(self):
        self.instance("secret", "1")
        self.reaches(self.channel("secret", CLIENT.bootstrap("-include-token", f"-token={ROOT}")), "1")
        self.assert_has_no_instances(self.channel("secret"), "secret")
        with self.assertRaises(grpc.RpcError) as raised:
            call(self.channel("secret", CLIENT.bootstrap("-include-token", "-token=unknown")), timeout=PATIENCE_S)
        self.assertIn("ACL not found", raised.exception.details())

        self.instance("meshed", "1", Connect={"SidecarService": {}})
        self.instance("meshed", "2", Connect={"Native": True})
        channel = self.channel("meshed")
        self.assert_has_no_instances(channel, "meshed")
        CLIENT.put("config", {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": True})
        CLIENT.put("config", {"Kind": "service-defaults", "Name": "meshed", "MutualTLSMode": "permissive"})
        self.reaches(channel, "1")

    def test_without_servers_calls_follow_the_health_also_after_a_restart(self):
        one, _two = self.instance("lasting", "1"), self.instance("lasting", "2")
        self.instance("lasting", "3", Tags=["dark"])
        subsets = {"live": {"Filter": "dark not in Service.Tags"}}
        CLIENT.put(
            "config", {"Kind": "service-resolver", "Name": "lasting", "Subsets": subsets, "DefaultSubset": "live"}
        )
        channel = self.channel("lasting")
        self.reaches(channel, "12")
        saved = Path(HOME.name, "client/offline/answers")
        eventually(
            "the answers are saved", lambda: all(text in saved.read_bytes() for text in (b"lasting-3", b"dark not in"))
        )
        SERVER.kill()
        try:
            for verdict, names in [("fail", "2"), ("pass", "12"), ("fail", "2")]:
                one.set(verdict)
                self.reaches(channel, names)
            CLIENT.kill()
            CLIENT.start()
            eventually("the agent listens", lambda: socket.create_connection((CLIENT.address, 8502)).close() is None)
            self.reaches(self.channel("lasting:1"), "2")
            self.reaches(channel, "2")
        finally:
            SERVER.start()
            eventually("the server is back", lambda: CLIENT.put("kv/back"))
