"""Three servers and their client agents, with ACLs, TLS and gossip encryption."""

import base64
import http.client
import json
import os
import socket
import struct
import subprocess
from collections import deque
from contextlib import closing
from pathlib import Path
from typing import Any

from harness.agents import LoopbackAgent, kill_all
from harness.ports import free_network
from harness.waiting import Wait

ROOT = "11111111-2222-3333-4444-555555555555"
READ = " ".join(f'{kind}_prefix "" {{ policy = "read" }}' for kind in ("service", "node", "query"))
HTTP_PORT = 8500
DNS_PORT = 8600
TIMEOUT = 30
# The last bytes of the addresses that short-lived agents take in turn.
SHORT_LIVED_HOSTS = range(100, 250)


class Refused(Exception):
    """An agent has answered with an error."""


FAILURES = (Refused, OSError, http.client.HTTPException)
WAIT = Wait(60, 0.2, FAILURES)


class Agent(LoopbackAgent):
    # Of its `agent` token.
    accessor = ""

    def exchange(self, method: str, path: str, body: Any = None, token: str = ROOT) -> tuple[Any, str]:
        """Returns the result and its index. What is missing is `None`."""
        with closing(http.client.HTTPConnection(self.address, HTTP_PORT, timeout=TIMEOUT)) as connection:
            content = None if body is None else json.dumps(body)
            connection.request(method, f"/v1/{path}", content, {"X-Consul-Token": token})
            response = connection.getresponse()
            text = response.read().decode()

        if response.status not in (200, 404):
            raise Refused(f"{self.name}: {method} {path}: {response.status} {text}")
        return json.loads(text) if text and response.status == 200 else None, response.getheader("X-Consul-Index", "0")

    def get(self, path: str, token: str = ROOT) -> Any:
        return self.exchange("GET", path, token=token)[0]

    def put(self, path: str, body: Any = None, token: str = ROOT) -> Any:
        return self.exchange("PUT", path, body, token)[0]

    def insist(self, method: str, path: str) -> None:
        """Also works during an election."""
        WAIT.until(f"{self.name} takes {method} {path}", lambda: self.exchange(method, path))

    def open(self, path: str) -> socket.socket:
        """Sends a request whose response nobody reads."""
        connection = socket.create_connection((self.address, HTTP_PORT), TIMEOUT)
        connection.sendall(f"GET /v1/{path} HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {ROOT}\r\n\r\n".encode())
        return connection

    def resolve(self, name: str, record_type: int) -> None:
        labels = b"".join(bytes([len(label)]) + label.encode() for label in f"{name}.consul.".split("."))
        query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!2H", record_type, 1)

        with socket.socket(type=socket.SOCK_DGRAM) as resolver:
            resolver.settimeout(TIMEOUT)
            resolver.sendto(query, (self.address, DNS_PORT))
            code = resolver.recv(65535)[3] & 0xF

        if code not in (0, 3):
            raise Refused(f"{self.name}: DNS code {code} for {name}")


class Deployment:
    """The first server is never restarted. The first client agent gets half of the requests."""

    def __init__(self, home: Path, binary: Path) -> None:
        self.servers: list[Agent] = []
        self.clients: list[Agent] = []
        self.short_lived: deque[Agent] = deque()
        self.reader = ""
        self._home = home
        self._binary = binary
        self._network = free_network()
        self._key = base64.b64encode(os.urandom(32)).decode()
        self._started: list[Agent] = []

    def running(self) -> list[Agent]:
        return [*self.servers, *self.clients, *self.short_lived]

    def start(self, clients: int) -> None:
        for words in ("ca create", "cert create -server", "cert create -client"):
            subprocess.run([self._binary, "tls", *words.split()], cwd=self._home, check=True, capture_output=True)

        tokens = {"initial_management": ROOT, "agent": ROOT}
        self.servers = [self._launch(f"s{host}", host, tokens, server=True, bootstrap_expect=3) for host in (1, 2, 3)]
        first = self.servers[0]
        first.insist("PUT", "kv/ready")

        first.put("acl/policy", {"Name": "lookup", "Rules": READ})
        self.reader = first.put("acl/token", {"Policies": [{"Name": "lookup"}]})["SecretID"]
        first.put("agent/token/default", {"Token": self.reader})
        self.clients = [self._add_client(f"c{number}", 10 + number) for number in range(1, clients + 1)]

    def add_short_lived(self) -> None:
        number = len(self._started)
        host = SHORT_LIVED_HOSTS[number % len(SHORT_LIVED_HOSTS)]
        self.short_lived.append(self._add_client(f"spot-{number}", host, advertise_reconnect_timeout="1m"))

    def restart(self, server: Agent) -> None:
        server.stop()
        server.launch(str(self._binary))
        server.insist("PUT", "kv/ready")

    def close(self) -> None:
        kill_all(self._started)

    def _add_client(self, name: str, host: int, **config: Any) -> Agent:
        token = self.servers[0].put("acl/token", {"NodeIdentities": [{"NodeName": name, "Datacenter": "dc1"}]})
        agent = self._launch(name, host, {"agent": token["SecretID"], "default": self.reader}, **config)
        agent.accessor = token["AccessorID"]

        WAIT.until(f"{name} is in the catalog", lambda: agent.get(f"health/node/{name}"))
        return agent

    def _launch(self, name: str, host: int, tokens: dict[str, str], **config: Any) -> Agent:
        stem = self._home / f"dc1-{'server' if config.get('server') else 'client'}-consul-0"
        tls = {
            "ca_file": str(self._home / "consul-agent-ca.pem"),
            "cert_file": f"{stem}.pem",
            "key_file": f"{stem}-key.pem",
            "verify_incoming": True,
            "verify_outgoing": True,
        }
        config |= {
            "retry_join": [f"{self._network}.{server}" for server in (1, 2, 3)],
            "retry_interval": "1s",
            "encrypt": self._key,
            "acl": {"enabled": True, "default_policy": "deny", "tokens": tokens},
            "tls": {"defaults": tls, "internal_rpc": {"verify_server_hostname": True}},
        }

        agent = Agent(self._home, name, f"{self._network}.{host}", **config)
        self._started.append(agent)
        agent.launch(str(self._binary))
        return agent
