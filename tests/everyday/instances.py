"""Real programs as instances of the service `web`. Each tells a timeline what it really does."""

import sys
from abc import ABC, abstractmethod
from pathlib import Path

from harness.processes import Process, Words
from rig.agents import Agent
from rig.hosts import Host
from rig.waiting import now, sleep_until, wait_for
from timeline import State, Timeline

APPS = Path(__file__).with_name("apps")
# Curule counts a port that is closed for a second. A restart that a busy machine stretches so far is not a short one.
SHORT_RESTART_MAX = 0.9


def nginx_command(host: Host, port: int, location: str = "return 200;") -> Words:
    """Writes a configuration. It differs from the defaults only in the user and in the places of files."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    temporary = " ".join(f"{kind}_temp_path {host.folder}/nginx-files;" for kind in kinds)
    configuration = f"""
        daemon off;
        user root;
        pid {host.folder}/nginx-{port}.pid;
        events {{}}
        http {{
            access_log off;
            {temporary}
            server {{ listen {port}; location / {{ {location} }} }}
        }}
    """
    return ["nginx", "-e", "stderr", "-c", host.write(f"nginx-{port}.conf", configuration)]


def gunicorn_command(port: int) -> Words:
    return [sys.executable, "-m", "gunicorn", f"--bind=0.0.0.0:{port}", f"--pythonpath={APPS}", "shop:app"]


class Instance(ABC):
    process: Process

    def __init__(self, agent: Agent, port: int, timeline: Timeline) -> None:
        self.agent = agent
        self.host = agent.host
        self.port = port
        self.timeline = timeline
        self.id = f"web-{port}"

    @property
    def endpoint(self) -> str:
        return f"{self.host.address}:{self.port}"

    @abstractmethod
    def launch(self) -> Process:
        """Starts the program, without waiting for it."""

    def prepare(self) -> None:
        """Does the slow part of the next start in advance, if there is one."""

    def mark(self, state: State) -> None:
        self.timeline.mark(self.endpoint, state)

    def start(self) -> None:
        self.mark(State.CHANGING)
        self.process = self.launch()
        self.wait_until_healthy()

    def wait_until_healthy(self) -> None:
        wait_for(f"{self.id} to answer", lambda: self.host.gets_answer(self.endpoint), pause=0.03)
        self.mark(State.HEALTHY)

    def kill(self) -> None:
        self.mark(State.CHANGING)
        self.process.kill()
        self.mark(State.DEAD)

    def restart(self, seconds: float) -> float:
        """Closes the port for this long. Returns an upper bound of how long it really was."""
        began = now()
        self.kill()
        sleep_until(began + seconds)
        self.start()

        took = now() - began
        print(f"{self.id} has restarted in {took:.2f} s")
        return took

    def definition(self, interval: int, **check: object) -> dict[str, object]:
        # The timeout lets `rhythm.align` hold a run for a whole interval.
        basics = {"HTTP": f"http://{self.endpoint}/health", "Interval": f"{interval}s", "Timeout": "90s"}
        return {"Name": "web", "ID": self.id, "Port": self.port, "Check": {**basics, **check}}

    def register(self, interval: int, **check: object) -> None:
        self.agent.put("/v1/agent/service/register", self.definition(interval, **check))

    def deregister(self) -> None:
        self.mark(State.CHANGING)
        self.agent.put(f"/v1/agent/service/deregister/{self.id}")

    def is_registered(self) -> bool:
        return self.id in self.agent.get("/v1/agent/services")

    def is_passing(self) -> bool:
        return bool(self.agent.get("/v1/agent/checks")[f"service:{self.id}"]["Status"] == "passing")


class Nginx(Instance):
    def launch(self) -> Process:
        return self.host.start("nginx", nginx_command(self.host, self.port))


class Gunicorn(Instance):
    def launch(self) -> Process:
        return self.host.start("gunicorn", gunicorn_command(self.port))


class Haproxy(Instance):
    def launch(self) -> Process:
        configuration = f"""
            frontend web
                mode http
                timeout client 30s
                bind :{self.port}
                http-request return status 200
        """
        path = self.host.write("haproxy.cfg", configuration.rstrip() + "\n")
        return self.host.start("haproxy", ["haproxy", "-W", "-db", "-f", path])


class Flask(Instance):
    """`apps/shop.py`, which registers itself with python-consul. `options` are for its next start."""

    def __init__(self, agent: Agent, port: int, timeline: Timeline, *options: str) -> None:
        super().__init__(agent, port, timeline)
        self.options = list(options)
        self._loaded: Process | None = None

    def prepare(self) -> None:
        command = [sys.executable, str(APPS / "shop.py"), self.id, self.host.address, str(self.port), *self.options]
        loading = self.host.start("flask", command)
        wait_for("Flask to load", lambda: "loaded" in loading.output())
        self._loaded = loading

    def launch(self) -> Process:
        if not self._loaded:
            self.prepare()
        assert self._loaded, "it has just been prepared"

        process = self._loaded
        self._loaded = None
        process.close_input()
        return process


def start_nginx(agent: Agent, count: int, timeline: Timeline, interval: int, **check: object) -> list[Nginx]:
    """Starts and registers this many instances."""
    instances = [Nginx(agent, 8001 + number, timeline) for number in range(count)]
    for instance in instances:
        instance.start()
        instance.register(interval, **check)
    return instances
