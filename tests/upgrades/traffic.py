"""The load during a live migration. It records everything that an application would notice."""

import http.client
import itertools
import socket
import threading
import time
from collections.abc import Callable
from functools import partial

from agent import Agent, wait_until
from deployment import UPSTREAM_PORT, Deployment

STEPS_MAX = 1_000_000
# A question for the A records of db.service.consul.
DNS_QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\2db\7service\6consul\0\0\1\0\1"


class Traffic:
    def __init__(self, deployment: Deployment, has_mesh: bool) -> None:
        self.deployment, self.stopped = deployment, threading.Event()
        self.numbers, self.failures = itertools.count(), list[str]()
        self.acknowledged, self.refused = list[str](), list[str]()
        self.last_write, self.longest_pause = dict[str, float](), 0.0
        self.lookups, self.requests = 0, 0
        self.sessions = {agent: agent.put("session/create", {"TTL": "30s"})["ID"] for agent in deployment.clients}
        steps: list[tuple[float, Callable[[], None]]] = []
        for agent, session in self.sessions.items():
            assert agent.put(f"kv/locks/{agent.name}?acquire={session}")
            steps += [(5, partial(self.renew, agent)), (0.05, partial(self.look_up, agent))]
        steps += [(0.02, partial(self.write, agent)) for agent in [*deployment.clients, deployment.remote]]
        if has_mesh:
            wait_until("the mesh works", self.call_through_mesh)
            steps.append((0.05, self.request))
        self.threads = [threading.Thread(target=self.repeat, args=step, daemon=True) for step in steps]
        for thread in self.threads:
            thread.start()

    def repeat(self, pause: float, step: Callable[[], None]) -> None:
        for _ in range(STEPS_MAX):
            if self.stopped.wait(pause):
                return
            try:
                step()
            except Exception as error:
                self.failures.append(repr(error))

    def write(self, agent: Agent) -> None:
        key = f"written/{next(self.numbers)}"
        status, text = agent.send("PUT", f"kv/{key}?dc=dc1&cas=0", key.encode())
        if (status, text.strip()) != (200, b"true"):
            self.refused.append(f"{time.strftime('%T')} {agent.name}: {status} {text[:200]!r}")
            return
        now = time.monotonic()
        self.longest_pause = max(self.longest_pause, now - self.last_write.get(agent.name, now))
        self.last_write[agent.name] = now
        self.acknowledged.append(key)

    def renew(self, agent: Agent) -> None:
        assert agent.send("PUT", f"session/renew/{self.sessions[agent]}")[0] != 404, f"the session of {agent.name} has ended"

    def look_up(self, agent: Agent) -> None:
        with socket.socket(type=socket.SOCK_DGRAM) as connection:
            # The default of resolv.conf.
            connection.settimeout(5)
            connection.sendto(DNS_QUERY, (agent.address, 8600))
            reply = connection.recv(512)
        assert reply[3] & 15 == 0 and reply[7] == 1, f"DNS at {agent.name} answered with code {reply[3] & 15} and {reply[7]} records"
        self.lookups += 1

    def call_through_mesh(self) -> bool:
        connection = http.client.HTTPConnection(self.deployment.clients[1].address, UPSTREAM_PORT, timeout=5)
        try:
            connection.request("GET", "/")
            return connection.getresponse().headers["Server"].startswith("SimpleHTTP")
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def request(self) -> None:
        assert self.call_through_mesh(), "a mesh request failed"
        self.requests += 1

    def take_pause(self) -> float:
        """Waits until every writer succeeds again. Returns the longest pause since the last call."""
        began = time.monotonic()
        wait_until("writes succeed", lambda: len(self.last_write) == 3 and min(self.last_write.values()) > began)
        pause, self.longest_pause = self.longest_pause, 0.0
        return pause

    def verify(self) -> None:
        acknowledged, client = set(self.acknowledged), self.deployment.clients[0]
        wait_until("there is a leader", lambda: client.get("kv/locks/?keys&consistent"))
        lost = acknowledged - set(client.get("kv/written/?keys&consistent"))
        assert not lost, f"{len(lost)} acknowledged writes are lost, such as {min(lost)}"
        for agent, session in self.sessions.items():
            assert client.get(f"kv/locks/{agent.name}?consistent")[0].get("Session") == session, f"{agent.name} has lost its lock"

    def finish(self) -> None:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
