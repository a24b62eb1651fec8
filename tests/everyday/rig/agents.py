"""An agent of Curule or Consul on a host. Its configuration has only what every installation needs."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from harness.processes import Process, Words
from rig.hosts import Host
from rig.waiting import wait_for

API = "127.0.0.1:8500"


def version_of(binary: Path) -> str:
    """Curule's first line imitates Consul's. Its own follows."""
    lines = subprocess.run([binary, "version"], capture_output=True, text=True, check=True).stdout.splitlines()
    return next((line for line in lines if line.startswith("Curule ")), lines[0])


def is_consul(binary: Path) -> bool:
    return version_of(binary).startswith("Consul ")


class Refused(OSError):
    """The agent has answered with another status than 200."""


class Agent:
    def __init__(
        self, host: Host, binary: Path, settings: Mapping[str, object], token: str, set_up: Words = ()
    ) -> None:
        """`set_up` is a command that runs before the first start."""
        self.host = host
        self.binary = binary
        self.token = token
        self.data = host.folder / "data"

        basics = {"node_name": host.name, "data_dir": str(self.data), "disable_update_check": True}
        host.write("etc/agent.json", json.dumps({**basics, **settings}))
        if set_up:
            self.command(*set_up)
        self.start()

    def start(self) -> None:
        self.process: Process = self.host.start("agent", [self.binary, "agent", "-config-dir=etc"])

    def wait_until_joined(self) -> None:
        def has_joined() -> bool:
            nodes = self.get("/v1/catalog/nodes")
            is_listed = any(node["Address"] == self.host.address for node in nodes)
            return is_listed and self.is_alive()

        wait_for(f"{self.host.name} to join", has_joined)

    def is_alive(self) -> bool:
        checks = self.get(f"/v1/health/node/{self.host.name}")
        return any(check["CheckID"] == "serfHealth" and check["Status"] == "passing" for check in checks)

    def command(self, *words: str | Path) -> None:
        """Runs a command of the binary to its end."""
        self.host.run(str(words[0]), [self.binary, *words])

    def ask(self, method: str, path: str, body: object = None, token: str = "") -> Any:
        text = None if body is None else json.dumps(body)
        status, answer = self.host.request(API, path, method, text, {"X-Consul-Token": token or self.token})
        if status != 200:
            raise Refused(f"{method} {path} at {self.host.name}: {status} {answer}")
        return json.loads(answer or "null")

    def get(self, path: str) -> Any:
        return self.ask("GET", path)

    def put(self, path: str, body: object = None) -> Any:
        return self.ask("PUT", path, body)
