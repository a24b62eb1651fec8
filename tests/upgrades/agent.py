"""An agent of any version of Curule or Consul on a loopback address, with ACLs."""

import http.client
import json
from pathlib import Path
from typing import Any

from harness.agents import LoopbackAgent
from harness.waiting import Wait

TOKEN = "11111111-2222-3333-4444-555555555555"

wait_until = Wait(120).until


class Agent(LoopbackAgent):
    def __init__(self, home: Path, name: str, address: str, **config: Any) -> None:
        usual = {
            "primary_datacenter": "dc1",
            "performance": {"raft_multiplier": 1},
            "connect": {"enabled": True},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"master": TOKEN, "agent": TOKEN}},
        }
        super().__init__(home, name, address, **usual | config)

    def send(self, method: str, path: str, body: Any = None, token: str = TOKEN) -> tuple[int, bytes]:
        """The status is 0 if no response arrived."""
        connection = http.client.HTTPConnection(self.address, 8500, timeout=40)
        try:
            data = body if body is None or isinstance(body, bytes) else json.dumps(body)
            connection.request(method, "/v1/" + path, data, {"X-Consul-Token": token})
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
