"""The libraries for Python, Node and Go take the same routes, and go on when servers are lost or cut off.

Run it in a network namespace of its own, with the binary in CURULE_BINARY. Node's packages are in NODE_PATH, and
GO_CALLER names the program of `go/`. Without one of these two variables, that library is left out.
"""

import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from harness.agents import LoopbackAgent
from harness.waiting import Wait

HERE = Path(__file__).parent
BINARY = os.environ["CURULE_BINARY"]
# Shorter than the agent's blocking queries, whose end would hide a change that was missed.
PATIENCE_S = 50
ADDRESSES = (f"127.43.0.{number}" for number in itertools.count(1))
LIBRARIES = {"Python": [sys.executable, HERE / "caller.py"]}
if "NODE_PATH" in os.environ:
    LIBRARIES["Node"] = ["node", HERE / "caller.cjs"]
if "GO_CALLER" in os.environ:
    LIBRARIES["Go"] = [os.environ["GO_CALLER"]]

# A condition on a header, and whether it matches a call of /test.Shop/Buy with `x-a: one`.
HEADERS = [
    ({"Name": ":method", "Exact": "POST"}, True),
    ({"Name": ":method", "Exact": "POS"}, False),
    ({"Name": ":method", "Exact": "POST", "Invert": True}, False),
    ({"Name": ":method", "Exact": "GET", "Invert": True}, True),
    ({"Name": ":method", "Prefix": "PO"}, True),
    ({"Name": ":method", "Suffix": "ST"}, True),
    ({"Name": ":method", "Regex": "P(OS|U)T"}, True),
    ({"Name": ":method", "Regex": "P|T"}, False),
    ({"Name": ":method", "Present": True}, True),
    ({"Name": ":path", "Exact": "/test.Shop/Buy"}, True),
    ({"Name": ":path", "Prefix": "/test.Shop/"}, True),
    ({"Name": ":path", "Prefix": "/t..t"}, False),
    ({"Name": ":path", "Suffix": "/Buy"}, True),
    ({"Name": ":path", "Suffix": "/Bu"}, False),
    ({"Name": "X-A", "Exact": "one"}, True),
    ({"Name": "X-A", "Exact": "one", "Invert": True}, False),
    ({"Name": "X-A", "Exact": "two", "Invert": True}, True),
    ({"Name": "X-A", "Regex": "o.e"}, True),
    ({"Name": "X-A", "Present": True}, True),
    ({"Name": "X-B", "Exact": "one", "Invert": True}, False),
    ({"Name": "X-B", "Present": True}, False),
    ({"Name": "X-B", "Present": True, "Invert": True}, True),
]

eventually = Wait(PATIENCE_S, 0.2, (OSError,)).until


class Agent(LoopbackAgent):
    def __init__(self, test, **config):
        home = Path(test.enterContext(tempfile.TemporaryDirectory()))
        address = next(ADDRESSES)
        config |= {"primary_datacenter": "dc1", "ports": {"grpc": 8502, "grpc_tls": -1}}
        super().__init__(home, address.replace(".", "-"), address, **config)

        test.addCleanup(lambda: test.assertNotIn("rejected a resource", self.log.read_text()))
        test.addCleanup(self.kill)
        self.start()

    def start(self):
        self.launch(BINARY)

    def ask(self, method, path, body=None):
        def once():
            data = None if body is None else json.dumps(body).encode()
            request = urllib.request.Request(f"http://{self.address}:8500/v1/{path}", data, method=method)
            with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
                return json.loads(response.read() or "true")

        return eventually(f"{path} answers", once)

    def join(self, other, query=""):
        self.ask("PUT", f"agent/join/{other.address}{query}")

    def entry(self, kind, name, **fields):
        self.ask("PUT", "config", {"Kind": kind, "Name": name, **fields})

    def register(self, service, port, status="passing"):
        check = {"Name": "up", "ServiceID": service, "Status": status}
        node = {"Node": f"host-{port}", "Address": "127.0.0.1"}
        self.ask("PUT", "catalog/register", {**node, "Service": {"Service": service, "Port": port}, "Check": check})


class Callers:
    """One program for each library, with the bootstrap file that the command line prints."""

    def __init__(self, test, agent):
        file = agent.log.with_name("xds.json")
        command = [BINARY, "connect", "grpc-bootstrap", f"-grpc-addr={agent.address}:8502"]
        file.write_bytes(subprocess.check_output(command))

        env = {**os.environ, "GRPC_XDS_BOOTSTRAP": str(file)}
        self.processes = {}
        for name, command in LIBRARIES.items():
            process = subprocess.Popen(command, env=env, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            self.processes[name] = test.enterContext(process)
            test.addCleanup(process.kill)

    def call(self, method="Buy", headers=None):
        call = {"service": "shop", "method": f"/test.Shop/{method}", "headers": headers or {}, "seconds": PATIENCE_S}
        for process in self.processes.values():
            print(json.dumps(call), file=process.stdin, flush=True)
        return {name: json.loads(process.stdout.readline()) for name, process in self.processes.items()}

    def reach(self, port, method="Buy"):
        eventually(f"all calls reach {port}", lambda: all(self.call(method) == answers(port) for _ in range(10)))


def answers(port):
    return dict.fromkeys(LIBRARIES, str(port))


def route(service, **match):
    return {"Match": {"HTTP": match}, "Destination": {"Service": service}}


def drop_rpc(one, others):
    """Drops the packets to the RPC ports between one agent and some others. It replaces the former rules."""
    rest = "{" + ",".join(other.address for other in others) + "}"
    rules = f"""
        add table ip curule_test
        add chain ip curule_test in {{ type filter hook input priority 0; }}
        flush chain ip curule_test in
        add rule ip curule_test in ip saddr {one.address} ip daddr {rest} tcp dport 8300 drop
        add rule ip curule_test in ip saddr {rest} ip daddr {one.address} tcp dport 8300 drop
    """
    subprocess.run(["nft", "-f", "-"], input=rules, text=True, check=True)


class Libraries(unittest.TestCase):
    def instance(self, agent, service):
        """Registers a gRPC server that answers with its port."""
        answer = grpc.unary_unary_rpc_method_handler(lambda *_: b"%d" % port)
        methods = grpc.method_handlers_generic_handler("test.Shop", {"Buy": answer, "Report": answer})
        server = grpc.server(ThreadPoolExecutor(3), [methods])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        self.addCleanup(server.stop, None)

        agent.register(service, port)
        return port

    def server(self):
        server = Agent(self, server=True, bootstrap_expect=1)
        server.entry("proxy-defaults", "global", Config={"protocol": "grpc"})
        return server

    def two_datacenters(self):
        """The server of dc1, a client agent of dc1, and the server of dc2."""
        near = self.server()
        agent = Agent(self, retry_join=[near.address])
        far = Agent(self, server=True, bootstrap_expect=1, datacenter="dc2", retry_join_wan=[near.address])
        agent.ask("GET", "catalog/nodes?dc=dc2")
        return near, agent, far

    def three_servers(self, datacenter):
        """The leader comes first."""
        config = {"datacenter": datacenter, "performance": {"raft_multiplier": 3}}
        servers = [Agent(self, server=True, bootstrap_expect=3, **config) for _ in range(3)]
        for server in servers[1:]:
            server.join(servers[0])

        leaders = [server.ask("GET", "status/leader") for server in servers]
        return sorted(servers, key=lambda server: f"{server.address}:8300" != leaders[-1])

    def test_all_libraries_take_the_same_routes(self):
        server = self.server()
        shop = self.instance(server, "shop")
        other = self.instance(server, "other")
        rows = [[{"Name": "x-row", "Exact": str(row)}, header] for row, (header, _) in enumerate(HEADERS)]
        server.entry("service-router", "shop", Routes=[route("other", Header=headers) for headers in rows])

        callers = Callers(self, server)
        for row, (header, matches) in enumerate(HEADERS):
            with self.subTest(header):
                found = callers.call(headers={"x-row": str(row), "x-a": "one"})
                self.assertEqual(found, answers(other if matches else shop))

    def test_a_lost_datacenter_fails_only_its_own_calls_and_only_for_new_clients(self):
        near, agent, far = self.two_datacenters()
        first = self.instance(near, "shop")
        reports = self.instance(far, "reports")
        near.entry("service-resolver", "reports", Redirect={"Datacenter": "dc2"})
        near.entry("service-router", "shop", Routes=[route("reports", PathExact="/test.Shop/Report")])
        old = Callers(self, agent)
        old.reach(reports, "Report")

        far.kill()
        agent.kill()
        second = self.instance(near, "shop")
        near.register("shop", first, "critical")
        agent.start()
        old.reach(second)
        self.assertEqual(old.call("Report"), answers(reports))

        new = Callers(self, agent)
        self.assertEqual(new.call(), answers(second))
        for answer in new.call("Report").values():
            self.assertRegex(answer, "^error")

        far.start()
        new.reach(reports, "Report")

    def test_the_first_call_fails_over_past_a_silent_datacenter(self):
        near, agent, far = self.two_datacenters()
        spare = self.instance(near, "spare")
        remote = self.instance(far, "shop")
        near.entry(
            "service-resolver", "shop", Failover={"*": {"Targets": [{"Datacenter": "dc2"}, {"Service": "spare"}]}}
        )

        far.process.signal(signal.SIGSTOP)
        callers = Callers(self, agent)
        self.assertEqual(callers.call(), answers(spare))

        far.process.signal(signal.SIGCONT)
        callers.reach(remote)

    def assert_sees_past_a_cut_off_server(self, agent, datacenter):
        leader, own, other = self.three_servers(datacenter)
        first = self.instance(leader, "shop")
        drop_rpc(agent, [leader, other])
        agent.join(own, "" if datacenter == "dc1" else "?wan=1")
        agent.ask("GET", f"catalog/nodes?dc={datacenter}")
        callers = Callers(self, agent)
        callers.reach(first)

        drop_rpc(own, [leader, other])
        second = self.instance(leader, "shop")
        leader.register("shop", first, "critical")
        callers.reach(second)

    @unittest.skipUnless(shutil.which("nft"), "`nft` is missing")
    def test_a_cut_off_server_hides_no_change(self):
        self.assert_sees_past_a_cut_off_server(Agent(self), "dc1")

    @unittest.skipUnless(shutil.which("nft"), "`nft` is missing")
    def test_a_cut_off_server_of_another_datacenter_hides_no_change(self):
        server = self.server()
        server.entry("service-resolver", "shop", Redirect={"Datacenter": "dc2"})
        self.assert_sees_past_a_cut_off_server(server, "dc2")
