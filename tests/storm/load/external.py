"""Services without an agent, whose checks the cluster runs."""

import socket
import threading
import time
from contextlib import suppress
from typing import Any

from cluster import EXTERNAL_HOST
from history import Alive, Expired, Lease, Steady, now
from load.worker import Worker, new_address

STEADY_PORT = 7001


def external_entry(service: str, address: str, status: str, definition: dict[str, str]) -> dict[str, Any]:
    return {
        "Node": "external",
        "Address": EXTERNAL_HOST,
        "NodeMeta": {"external-node": "true"},
        "Service": {"ID": address, "Service": service, "Address": address},
        "Check": {
            "CheckID": address,
            "Name": "alive",
            "ServiceID": address,
            "Status": status,
            "Definition": definition,
        },
    }


def tcp_check(port: int) -> dict[str, str]:
    return {"TCP": f"{EXTERNAL_HOST}:{port}", "Interval": "1s"}


def listen(port: int = 0) -> socket.socket:
    """Accepts connections until the socket is shut down."""
    listener = socket.create_server((EXTERNAL_HOST, port))

    def accept() -> None:
        with suppress(OSError):
            while True:
                listener.accept()[0].close()

    threading.Thread(target=accept, daemon=True).start()
    return listener


class SteadyInstances(Worker):
    """These instances are always healthy. They are registered before the load begins, so each archive has them."""

    pause = 1
    ADDRESSES = tuple(f"127.0.2.{number}" for number in range(1, 6))

    def round(self) -> None:
        if (reply := self.send("GET", "health/checks/steady")).status != 200:
            return
        checks = {check["CheckID"]: check for check in reply.json()}
        for address in self.ADDRESSES:
            check = checks.get(address, {"Status": "missing", "Output": "it is not in the catalog"})
            self.record(Steady(reply.call, address, check["Status"], check["Output"]))


class ExternalHeartbeats(Worker):
    """A TTL that is renewed through any agent. The cluster removes the service when it has ended."""

    TTL = 4

    def round(self) -> None:
        address, definition = new_address(self.cluster), {"TTL": f"{self.TTL}s", "DeregisterCriticalServiceAfter": "2s"}
        if self.send("PUT", "catalog/register", external_entry("job", address, "passing", definition)).status != 200:
            return
        for _ in range(3):
            reply = self.send("PUT", f"catalog/heartbeat/{address}?node=external")
            self.record(Lease(reply.call, address, self.TTL))
            time.sleep(max(0, reply.call.start + self.rng.uniform(0.5, 1.1) * self.TTL - now()))
            reply = self.send("GET", "health/checks/job")
            if reply.status == 200 and not any(
                c["CheckID"] == address and c["Status"] == "passing" for c in reply.json()
            ):
                self.record(Expired(reply.call, address))
                return
            if reply.status == 200:
                self.record(Alive(reply.call, address))
