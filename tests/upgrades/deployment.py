"""Two datacenters of Consul with ACLs, TLS and gossip encryption, and three Curule servers that wait for a migration."""

import base64
import json
import os
import shutil
import ssl
import subprocess
from pathlib import Path
from typing import Any

from agent import TOKEN, Agent, wait_until
from harness.agents import kill_all
from harness.processes import Process

GOSSIP_KEY = base64.b64encode(bytes(range(32))).decode()
UPSTREAM_PORT = 9191
POSTGRES_USER = "nobody"


class Deployment:
    def __init__(self, home: Path, consul: str, curule: str, network: str, multiplier: int) -> None:
        self.home, self.consul, self.curule, self.network = home, consul, curule, network
        self.multiplier, self.gossip_key = multiplier, GOSSIP_KEY
        self.programs: list[Process] = []
        self.old = [self.agent(f"consul-{number}", number, server=True, bootstrap_expect=3) for number in (1, 2, 3)]
        self.clients = [self.agent("consul-client", 11), self.agent("curule-client", 12)]
        self.new = [
            self.agent(f"curule-{number}", 20 + number, server=True, bootstrap_expect=3, migrate_from_consul=True)
            for number in (1, 2, 3)
        ]
        self.remote = self.agent("remote", 31, server=True, bootstrap=True, datacenter="dc2", retry_join=[],
                                 retry_join_wan=[agent.address for agent in self.old])
        self.agents = [*self.old, *self.clients, *self.new, self.remote]

    def agent(self, name: str, host: int, **config: Any) -> Agent:
        certificate = f"{self.home}/{config.get('datacenter', 'dc1')}-{'server' if config.get('server') else 'client'}-consul-0"
        tls = {"ca_file": f"{self.home}/consul-agent-ca.pem", "cert_file": f"{certificate}.pem", "key_file": f"{certificate}-key.pem",
               "verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}
        tokens = {"initial_management": TOKEN, "agent": TOKEN, "replication": TOKEN}
        return Agent(self.home, name, f"{self.network}.{host}", **{
            "retry_join": [f"{self.network}.{other}" for other in (1, 2, 3, 11, 21, 22, 23) if other != host],
            "retry_interval": "1s", "encrypt": self.gossip_key, "tls": {"internal_rpc": tls}, "performance": {"raft_multiplier": self.multiplier},
            "ports": {"grpc": 8502, "grpc_tls": -1}, "limits": {"http_max_conns_per_client": 1000},
            "acl": {"enabled": True, "default_policy": "deny", "enable_token_replication": True, "tokens": tokens},
            **config,
        })

    def client_tls(self) -> ssl.SSLContext:
        """That of a client agent."""
        context = ssl.create_default_context(cafile=self.home / "consul-agent-ca.pem")
        context.check_hostname = False
        context.load_cert_chain(self.home / "dc1-client-consul-0.pem", self.home / "dc1-client-consul-0-key.pem")
        return context

    def start(self, agent: Agent) -> None:
        agent.launch(self.curule if agent.name.startswith("curule") else self.consul)

    def start_consul(self, keys: int) -> None:
        for arguments in ("ca create", "cert create -server", "cert create -client", "cert create -server -dc dc2"):
            subprocess.run([self.consul, "tls", *arguments.split()], cwd=self.home, check=True, capture_output=True)
        for agent in [*self.old, *self.clients, self.remote]:
            self.start(agent)
        client = self.clients[0]
        rules = 'node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }'
        wait_until("Consul leads", lambda: client.put("acl/policy", {"Name": "dns", "Rules": rules}))
        assert client.put("acl/token/00000000-0000-0000-0000-000000000002", {"Policies": [{"Name": "dns"}]})
        for first in range(0, keys, 64):
            names = [f"stock/{number // 1000}/{number}" for number in range(first, min(first + 64, keys))]
            batch = [{"KV": {"Verb": "set", "Key": name, "Value": base64.b64encode(name.encode() * 4).decode()}} for name in names]
            assert client.put("txn", batch)
        wait_until("the datacenters are federated", lambda: client.get("catalog/nodes?dc=dc2") and self.remote.get("kv/?keys&dc=dc1&separator=/"))

    def run(self, name: str, *command: str, **options: Any) -> None:
        self.programs.append(Process(command, self.home / f"{name}.log", start_new_session=True, **options))

    def start_mesh(self, envoy: str) -> None:
        """The sidecar of web, at Curule's client agent, calls that of db, at Consul's."""
        server, caller = self.clients
        self.run("db", "python3", "-m", "http.server", "-b", server.address, "-d", os.devnull, "8080")
        upstream = {"DestinationName": "db", "LocalBindAddress": caller.address, "LocalBindPort": UPSTREAM_PORT}
        for agent, name, proxy in ((server, "db", {"LocalServiceAddress": server.address}), (caller, "web", {"Upstreams": [upstream]})):
            sidecar = {"Proxy": proxy | {"Config": {"bind_address": agent.address}}, "Check": {"TCP": f"{agent.address}:21000", "Interval": "1s"}}
            assert agent.put("agent/service/register", {"Name": name, "Port": 8080, "Connect": {"SidecarService": sidecar}})
            self.run(f"envoy-{name}", self.curule if agent is caller else self.consul, "connect", "envoy", f"-sidecar-for={name}",
                     f"-http-addr={agent.address}:8500", f"-grpc-addr={agent.address}:8502", f"-admin-bind={agent.address}:19000",
                     f"-token={TOKEN}", f"-envoy-binary={envoy}", "-ignore-envoy-compatibility", "--", "--concurrency", "1")
        assert server.put("config", {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Action": "allow"}]})

    def start_patroni(self, patroni: str, postgres_dir: str) -> None:
        """One node at each client agent, with Patroni's default timeouts."""
        self.home.chmod(0o755)
        for number, agent in enumerate(self.clients):
            name, directory = f"postgres-{number}", self.home / f"postgres-{number}"
            directory.mkdir()
            user = POSTGRES_USER if os.getuid() == 0 else None
            if user:
                shutil.chown(directory, user)
            login = {"username": "postgres", "password": "test"}
            (directory / "patroni.yml").write_text(json.dumps({
                "scope": "orders", "name": name,
                "restapi": {"listen": f"{agent.address}:8008", "connect_address": f"{agent.address}:8008"},
                "consul": {"host": f"{agent.address}:8500", "token": TOKEN, "register_service": True},
                "bootstrap": {"dcs": {}},
                "postgresql": {
                    "listen": f"{agent.address}:5432", "connect_address": f"{agent.address}:5432", "bin_dir": postgres_dir,
                    "data_dir": f"{directory}/data", "pgpass": f"{directory}/pgpass",
                    "authentication": {"superuser": login, "replication": login | {"username": "replicator"}},
                    "parameters": {"unix_socket_directories": str(directory)},
                    "pg_hba": ["host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"],
                },
            }))
            self.run(name, patroni, f"{directory}/patroni.yml", user=user, cwd=directory)
            wait_until(f"{name} runs", lambda: b'"running"' in (row := agent.send("GET", f"kv/service/orders/members/{name}?raw")[1]) or b'"streaming"' in row)

    def migrate(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command against a Curule server that is up."""
        server = next(agent for agent in self.new if agent.process and not agent.process.has_ended())
        command = [self.curule, "migrate", *arguments, f"-http-addr={server.address}:8500", f"-token={TOKEN}"]
        return subprocess.run(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=1200)

    def status(self) -> dict[str, Any]:
        return next(filter(None, (agent.get("operator/migration") for agent in self.new)), {"Phase": ""})

    def stop(self) -> None:
        try:
            for program in self.programs:
                program.stop(seconds=120)
        finally:
            kill_all(self.agents)

        faults = [fault for program in self.programs for fault in program.faults()]
        assert not faults, faults
