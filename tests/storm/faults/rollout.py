"""All instances of a service are redeployed, and all servers restart in turn. No lookup and no call may fail."""

import os
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

from agent import Agent
from api import HTTP_PORT, ROOT_TOKEN, require
from faults.fault import Fault

# `cargo xtask storm` installs it.
PYTHON_CONSUL = Path(".venv/python-consul/bin/python").absolute()
CALLER = Path(__file__).parent.parent / "caller.py"
OLD_PORT, NEW_PORT = 7301, 7302
CALLS_MIN = 50
EXIT_SECONDS = 60


class Rollout(Fault):
    name = "rollout"
    targets = ("client",)
    is_alone = True
    is_about_health = True

    def start(self) -> None:
        self.service = f"rollout-{self.cluster.number()}"
        self.environment = {**os.environ, "CONSUL_HTTP_TOKEN": ROOT_TOKEN}
        self.instances = {host: self._deploy(host, OLD_PORT) for host in self.cluster.clients}
        caller = subprocess.Popen(
            [PYTHON_CONSUL, "-B", CALLER, self.agents[0].address, self.service],
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )

        for host, old in list(self.instances.items()):
            self.instances[host] = self._deploy(host, NEW_PORT)
            old.terminate()
            old.wait(EXIT_SECONDS)

        # The leader is first, and its successor follows later.
        leader = self.cluster.leader()
        for server in sorted(self.cluster.servers, key=lambda server: server is not leader):
            self._restart(server)

        with self.cluster.within(EXIT_SECONDS, "no lookup and no call fails during `rollout`"):
            *failures, calls = caller.communicate("", EXIT_SECONDS)[0].splitlines() or ["0"]
            require(not failures, f"{len(failures)} have failed: {failures[:3]}")
            require(calls.isdigit() and int(calls) >= CALLS_MIN, f"the caller has ended with {calls!r}")

    def stop(self) -> None:
        for instance in self.instances.values():
            instance.terminate()
        for instance in self.instances.values():
            instance.wait(EXIT_SECONDS)

    def _deploy(self, host: Agent, port: int) -> subprocess.Popen[bytes]:
        flags = [f"-http-addr={host.address}:{HTTP_PORT}", f"-name={self.service}", f"-id={self.service}-{port}"]
        flags += [f"-address={host.address}", f"-port={port}", "-check=/", "-drain=3s"]
        program = [sys.executable, "-m", "http.server", f"--bind={host.address}", f"--directory={CALLER.parent}"]
        instance = subprocess.Popen(
            [self.cluster.binary, "services", "run", *flags, "--", *program, str(port)],
            env=self.environment,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )

        self.cluster.expect("a new instance is found", partial(self._require_found, host, port))
        return instance

    def _require_found(self, host: Agent, port: int) -> None:
        rows = self.agents[0].api.get(f"health/service/{self.service}?passing")
        found = [(row["Service"]["Address"], row["Service"]["Port"]) for row in rows]
        require((host.address, port) in found, f"the instances are {found}")

    def _restart(self, server: Agent) -> None:
        with server.down(signal.SIGTERM):
            pass
        with self.cluster.within(60, f"{server.name} is back") as patience:
            self.cluster.catch_up(patience, self.agents[0], [server])
            patience.until(partial(self._require_healthy, server))

    def _require_healthy(self, asked: Agent) -> None:
        require(asked.api.get("operator/autopilot/health")["Healthy"], "a server is not healthy")
