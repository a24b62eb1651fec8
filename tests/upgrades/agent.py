"""An agent of any version of Curule or Consul on a loopback address, with ACLs."""

import http.client
import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

TOKEN = "11111111-2222-3333-4444-555555555555"


def wait_until(what: str, condition: Callable[[], object], seconds: float = 120, pause: float = 0.1) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"gave up waiting until {what}")
        time.sleep(pause)


class Agent:
    def __init__(self, home: Path, name: str, address: str, **config: Any) -> None:
        self.name, self.address, self.data = name, address, home / name
        self.log = home / f"{name}.log"
        self.process: subprocess.Popen[bytes] | None = None
        self.config = {
            "node_name": name,
            "data_dir": str(self.data),
            "bind_addr": address,
            "client_addr": address,
            "disable_update_check": True,
            "primary_datacenter": "dc1",
            "performance": {"raft_multiplier": 1},
            "connect": {"enabled": True},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN, "agent": TOKEN}},
            **config,
        }

    def start(self, binary: str, **config: Any) -> None:
        file = self.data.with_suffix(".json")
        file.write_text(json.dumps(self.config | config))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([binary, "agent", f"-config-file={file}"], stdout=log, stderr=log)

    def stop(self, kill: bool = False) -> None:
        if self.process:
            (self.process.kill if kill else self.process.terminate)()
            self.process.wait(60)

    def send(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """The status is 0 if no response arrived."""
        connection = http.client.HTTPConnection(self.address, 8500, timeout=40)
        try:
            data = body if body is None or isinstance(body, bytes) else json.dumps(body)
            connection.request(method, "/v1/" + path, data, {"X-Consul-Token": TOKEN})
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, str(error).encode()
        finally:
            connection.close()

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """The decoded response, or `None` if the request failed."""
        status, text = self.send(method, path, body)
        return json.loads(text or "true") if status == 200 else None

    def get(self, path: str) -> Any:
        return self.call("GET", path)

    def put(self, path: str, body: Any = None) -> Any:
        return self.call("PUT", path, body)
