"""Agents that run real Consul or Curule, and the steps of docs/consul/moving-from-consul.md. Needs its own network."""

import os
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import requests
from harness import logs
from harness.agents import LoopbackAgent
from harness.waiting import Wait

CURULE = os.environ["CURULE_BINARY"]
CONSUL = os.environ["CONSUL_BINARY"]
VERSION = re.search(r"v(\d+\.\d+\.\d+)", subprocess.check_output([CONSUL, "version"], text=True))[1]
IS_OLD = VERSION.startswith("1.7.")
ROOT = "11111111-2222-3333-4444-555555555555"
RECOVERY = "22222222-2222-3333-4444-555555555555"
EXPORT = ("export", f"-consul-version={VERSION}")
PATIENCE_S = 120

wait_until = Wait(PATIENCE_S, tolerated=(requests.RequestException,)).until


def curule(*arguments, code=0, cwd=None):
    done = subprocess.run([CURULE, *arguments], capture_output=True, text=True, timeout=PATIENCE_S, cwd=cwd)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


class Agent(LoopbackAgent):
    def __init__(self, home, number, config):
        tokens = {"master": ROOT, "agent": ROOT, "agent_master": RECOVERY}
        usual = {
            "retry_join": ["127.0.13.1"],
            "retry_interval": "1s",
            "primary_datacenter": "dc1",
            "connect": {"enabled": True},
            "performance": {"raft_multiplier": 2},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
        }
        super().__init__(home, f"n{number}", f"127.0.13.{number}", **usual | config)

    def start(self, binary):
        self.launch(binary)
        return self

    def ready(self):
        # A new leader of Consul answers default reads while it still applies its log. A consistent read waits for that.
        wait_until(f"{self.name} is in the catalog", lambda: self.get(f"health/node/{self.name}?consistent"))
        wait_until(f"{self.name} accepts tokens", lambda: self.get("agent/self"))
        return self

    def ask(self, method, path, body=None, token=ROOT):
        url = f"http://{self.address}:8500/v1/{path}"
        response = requests.request(method, url, json=body, headers={"X-Consul-Token": token}, timeout=PATIENCE_S)
        if not response.ok:
            raise requests.HTTPError(f"{path}: {response.status_code} {response.text}")
        return response.json() if response.content else None

    def get(self, path, **options):
        return self.ask("GET", path, **options)

    def put(self, path, body=None, **options):
        return self.ask("PUT", path, body, **options)

    def token(self, name, rules, *more):
        wait_until("ACLs are ready", lambda: self.get("acl/policies"))
        self.put("acl/policy", {"Name": name, "Rules": rules})
        return self.put("acl/token", {"Policies": [{"Name": policy} for policy in (name, *more)]})["SecretID"]


def replace_client(agent, binary, *flags):
    agent.kill()
    if binary == CONSUL:
        curule(*EXPORT, "-client", *flags, agent.data)
    agent.start(binary).ready()


def convert_servers(servers, *command):
    """Stops the servers and converts their directories. Returns them in the order in which they are to start."""
    for server in servers:
        server.kill()
    old = {server: server.data.rename(server.data.with_suffix(f".{command[0]}")) for server in servers}

    def position(server):
        report = curule(*command, old[server])
        return [int(re.search(rf"^{row}: +(\d+)", report, re.M)[1]) for row in ("Term", "Index")]

    servers = sorted(servers, key=position, reverse=True)
    for server in servers:
        curule(*command, "-first" if server is servers[0] else "-join", old[server], server.data)
    return servers


def replace_servers(servers, binary, *flags, clients=()):
    first, *others = convert_servers(servers, *(EXPORT if binary == CONSUL else ["import"]), *flags)
    # An operator is slower than this test. By the time the servers start, the client agents have given up on them.
    for client in clients:
        wait_until(
            "the servers have failed",
            lambda: client.get("agent/self", token=RECOVERY)["Stats"]["serf_lan"]["failed"] == str(len(servers)),
        )
    first.start(binary)
    if binary == CURULE:
        wait_until("it knows the client agents", lambda: len(first.get("agent/members")) > len(clients))
    for server in others:
        server.start(binary)
    wait_for_voters(servers)


def wait_for_voters(servers):
    def voters():
        return sum(peer["Voter"] for peer in servers[0].get("operator/raft/configuration")["Servers"])

    wait_until("all servers vote", lambda: voters() == len(servers))


class ClusterTest(unittest.TestCase):
    def run(self, result):
        with tempfile.TemporaryDirectory() as home:
            self.home, self.count = Path(home), 0
            failed_before = len(result.errors + result.failures)
            super().run(result)
            if len(result.errors + result.failures) > failed_before:
                for log in sorted(self.home.glob("*.log")):
                    print(log.name, logs.excerpt(logs.read(log)), sep="\n")

    def agent(self, binary, **config):
        self.count += 1
        agent = Agent(self.home, self.count, config).start(binary)
        self.addCleanup(agent.kill)
        return agent

    def server(self, binary, **config):
        return self.agent(binary, server=True, bootstrap=True, **config).ready()
