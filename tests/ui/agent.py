"""A real agent for the browser tests, and what they register there."""

import base64
import json
import os
import tempfile
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from harness.ports import free_port
from harness.processes import Process
from harness.waiting import Wait

ROOT = "11111111-2222-3333-4444-555555555555"
READY_WITHIN = 30.0
# The most operations that one transaction takes.
BATCH = 64


class Agent:
    """Starts `curule agent` (CURULE_BIN) on ports of its own; `stop` ends it, and fails if it has crashed."""

    def __init__(self, *flags: str, token: str = "", node: str = "here", mode: tuple[str, ...] = ("-dev",)) -> None:
        self.token = token
        self.node = node
        self.port = free_port()
        self.serf = free_port()
        self.data = tempfile.TemporaryDirectory()
        ports = {"http-port": self.port, "dns-port": -1, "grpc-port": -1, "serf-lan-port": self.serf}
        ports |= {name: free_port() for name in ("server-port", "serf-wan-port")}
        self.flags = [*mode, f"-node={node}", f"-data-dir={self.data.name}"]
        self.flags += [*(f"-{name}={port}" for name, port in ports.items()), *flags]
        # Changes of the pages can be tested without building the program.
        if os.environ.get("UI_DIR"):
            self.flags.append(f"-ui-dir={os.environ['UI_DIR']}")
        self.launch()
        if mode == ("-dev",):
            self.wait()

    @staticmethod
    def cluster(size: int, *flags: str, token: str = "") -> list[Agent]:
        """Servers that form one cluster."""
        mode = ("-server", f"-bootstrap-expect={size}", "-bind=127.0.0.1")
        servers: list[Agent] = []
        for number in range(1, size + 1):
            join = [f"-retry-join=127.0.0.1:{other.serf}" for other in servers[:1]]
            ui = [] if os.environ.get("UI_DIR") else ["-ui"]
            servers.append(Agent(*join, *ui, *flags, "-retry-interval=1s", token=token, node=f"server-{number}", mode=mode))
        for server in servers:
            server.wait()
        return servers

    def start(self) -> None:
        self.launch()
        self.wait()

    def launch(self) -> None:
        command = [os.environ["CURULE_BIN"], "agent", *self.flags]
        self.process = Process(command, Path(self.data.name, f"{self.node}.log"))

    def wait(self) -> None:
        """Until its node is in the catalog."""
        if not Wait(READY_WITHIN, 0.05, (OSError,)).happens(lambda: self.call("GET", f"/v1/health/node/{self.node}")):
            self.stop()
            raise AssertionError(f"the agent was not ready within {READY_WITHIN} s")

    def stop(self) -> None:
        self.process.close()

    @property
    def address(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    @property
    def ui(self) -> str:
        return f"{self.address}/ui/dc1/"

    def call(self, method: str, path: str, body: object = None) -> Any:
        data = body.encode() if isinstance(body, str) else json.dumps(body).encode() if body is not None else None
        headers = {"X-Consul-Token": self.token} if self.token else {}
        request = urllib.request.Request(self.address + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=30) as answer:
            text = answer.read()
            return json.loads(text) if text else None

    def text(self, path: str) -> str:
        """What is answered, as it is."""
        with urllib.request.urlopen(self.address + path, timeout=30) as answer:
            return str(answer.read().decode())

    @staticmethod
    def quoted(text: str) -> str:
        return urllib.parse.quote(text, safe="")

    def register(self, name: str, number: int = 1, status: str = "passing", **more: object) -> None:
        """Registers an instance with a check in this state."""
        check = {"Name": f"{name} check", "TTL": "1h", "Status": status, "Notes": "made by a test"}
        body = {"ID": f"{name}-{number}", "Name": name, "Port": 8000 + number, "Check": check, **more}
        self.call("PUT", "/v1/agent/service/register", body)

    def put_keys(self, keys: list[str], value: str = "v") -> None:
        encoded = base64.b64encode(value.encode()).decode()
        for start in range(0, len(keys), BATCH):
            batch = keys[start : start + BATCH]
            self.call("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": key, "Value": encoded}} for key in batch])

    def register_many(self, name: str, count: int) -> None:
        """Registers instances in the catalog, each on the same foreign node."""
        self.call("PUT", "/v1/catalog/register", {"Node": "far", "Address": "192.0.2.1"})
        for start in range(0, count, BATCH):
            numbers = range(start, min(start + BATCH, count))
            services = [{"ID": f"{name}-{n}", "Service": name, "Port": 1000 + n} for n in numbers]
            self.call("PUT", "/v1/txn", [{"Service": {"Verb": "set", "Node": "far", "Service": one}} for one in services])
