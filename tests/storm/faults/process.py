"""Faults of a process: it dies, freezes, restarts, reloads, cannot log, or has a wrong clock."""

import signal
import time
from functools import partial

from agent import Agent
from api import require
from faults.fault import MINORITY, Fault
from faults.outage import KnownService


class Kill(Fault):
    name = "kill"
    targets = (*MINORITY, "servers", "client", "agents")
    silences = True
    isolates = True

    def start(self) -> None:
        self.lookups = KnownService.prepare(self.cluster) if self.agents == self.cluster.servers else None
        for agent in self.agents:
            agent.hold()

    def verify(self) -> None:
        def is_failed(agent: Agent) -> None:
            checks = self.others[0].api.get(f"health/node/{agent.node_name}")
            is_passing = any(check["CheckID"] == "serfHealth" and check["Status"] == "passing" for check in checks)
            require(not is_passing, f"{agent.name} still counts as alive")

        self.expect_others_to_work()
        if self.spares_majority:
            self.cluster.expect("dead nodes fail their check", *(partial(is_failed, agent) for agent in self.agents))
        elif self.others:
            cached = (partial(agent.api.get, "health/service/web?passing&cached") for agent in self.others)
            self.cluster.expect("client agents answer from their caches without servers", *cached, seconds=10)
        if self.lookups:
            self.lookups.verify()

    def stop(self) -> None:
        for agent in self.agents:
            agent.release()


class Pause(Fault):
    name = "pause"
    targets = (*MINORITY, "servers", "client")
    silences = True
    isolates = True

    def start(self) -> None:
        for agent in self.agents:
            agent.send_signal(signal.SIGSTOP)

    def verify(self) -> None:
        self.expect_others_to_work()

    def stop(self) -> None:
        for agent in self.agents:
            agent.send_signal(signal.SIGCONT)


class Upgrade(Fault):
    """Restarts one agent after the other on the binary under test, as the packages do."""

    name = "upgrade"
    targets = ("leader", "client", "agents")

    @property
    def stops_agents(self) -> bool:
        return True

    def start(self) -> None:
        shuffled = self.rng.sample(self.agents, len(self.agents))
        for agent in sorted(shuffled, key=lambda agent: not agent.is_server):
            with agent.down(signal.SIGUSR2):
                agent.binary = self.cluster.binary
            time.sleep(self.rng.uniform(1, 3))

    def stop(self) -> None:
        pass


class Reload(Fault):
    """An agent with an invalid configuration keeps running, but cannot start again."""

    name = "reload"
    prevents_start = True
    targets = ("leader", "client", "agents")
    variants = ("valid", "invalid")

    def start(self) -> None:
        for agent in self.agents:
            agent.config["node_meta" if self.variant == "valid" else "unknown_key"] = {"reloaded": "yes"}
            self.reload(agent)

    def symptoms(self) -> set[str]:
        return set() if self.variant == "valid" else {"reload_failed"}

    def stop(self) -> None:
        for agent in self.agents:
            del agent.config["node_meta" if self.variant == "valid" else "unknown_key"]
            self.reload(agent)

    def reload(self, agent: Agent) -> None:
        agent.write_config()
        agent.send_signal(signal.SIGHUP)


class BlockedLog(Fault):
    """Nothing reads the agent's standard output, and failing requests fill the pipe."""

    name = "blocked-log"
    targets = ("leader", "client", "agents")

    def start(self) -> None:
        for agent in self.agents:
            agent.log_is_read.clear()
            for _ in range(60):
                if not agent.api.send("GET", "kv/secret", token="unknown", timeout=1).status:
                    break

    def symptoms(self) -> set[str]:
        return {"log_blocked"}

    def verify(self) -> None:
        def resolves(agent: Agent) -> None:
            call, addresses, _ = agent.api.resolve("consul")
            require(addresses, f"{agent.name}: DNS: {call.error}")

        attempts = (partial(resolves, agent) for agent in self.agents)
        self.cluster.expect("DNS works while the log is blocked", *attempts, seconds=20)

    def stop(self) -> None:
        for agent in self.agents:
            agent.log_is_read.set()


class ClockJump(Fault):
    """Only the wall clock jumps. Its variants are the offsets in seconds."""

    name = "clock"
    prevents_start = True
    targets = ("leader", "minority", "client", "agents")
    variants = tuple(str(days * 86_400 + hours * 3600) for days, hours in [(0, 1), (0, -1), (30, 0), (-400, 0)])

    def start(self) -> None:
        self.cluster.has_had_wrong_clocks = True
        for agent in self.agents:
            agent.shim["clock_offset"] = int(self.variant)

    def symptoms(self) -> set[str]:
        """Clocks that are all wrong cannot be noticed. One that breaks TLS cannot be compared."""
        return {"clock_skew", "certificate_not_yet_valid"} if self.others else set()

    def stop(self) -> None:
        for agent in self.agents:
            agent.shim["clock_offset"] = 0
