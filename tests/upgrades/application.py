"""An application that registers and finds its instances with python-consul, at a client agent."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import consul

from agent import TOKEN, Agent, wait_until

SERVICE = "shop"
# The instance that stays for the whole run.
LASTING = "lasting"


class Application:
    def __init__(self, agent: Agent) -> None:
        self.api = consul.Consul(host=agent.address, token=TOKEN)
        # Some calls of python-consul do not send the token by themselves.
        self.api.http.session.headers["X-Consul-Token"] = TOKEN
        self.api.http.session.trust_env = False

        self.agent = agent
        self.deployments = 0
        self.failed_lookups = 0
        self.turn = threading.Lock()

        self.register(LASTING)
        self.await_lasting()

    def deploy(self) -> None:
        """Registers a new instance, finds it, and removes it. Only the lookups may fail, during an election."""
        name = f"instance-{self.deployments}"

        def is_found() -> bool:
            found = self.look_up()
            assert found is None or LASTING in found, f"a lookup lacks a healthy instance: {found}"
            return name in (found or ())

        with self.turn:
            self.register(name)
            wait_until(f"python-consul finds {name}", is_found)
            wait_until(f"the agent's cache has {name}", lambda: name in self.look_up_cached())
            assert self.api.agent.service.deregister(name)
            self.deployments += 1

    @contextmanager
    def without_agent(self) -> Iterator[None]:
        """A client agent leaves when it stops. After its start, it must bring the instance back by itself."""
        with self.turn:
            yield
            self.await_lasting()

    def register(self, name: str) -> None:
        assert self.api.agent.service.register(SERVICE, name, port=80, check=consul.Check.ttl("1h"))
        assert self.api.agent.check.ttl_pass(f"service:{name}")

    def await_lasting(self) -> None:
        wait_until("python-consul finds the lasting instance", lambda: LASTING in (self.look_up() or ()))

    def look_up(self) -> list[str] | None:
        try:
            _, entries = self.api.health.service(SERVICE, passing=True)
        except consul.ConsulException:
            self.failed_lookups += 1
            return None
        return [entry["Service"]["ID"] for entry in entries]

    def look_up_cached(self) -> list[str]:
        """The agent refreshes its cache with calls of another kind. python-consul lacks the parameter."""
        entries = self.agent.get(f"health/service/{SERVICE}?passing&cached") or []
        return [entry["Service"]["ID"] for entry in entries]
