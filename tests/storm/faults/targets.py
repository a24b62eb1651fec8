"""Hundreds of health checks hang. Discovery must still follow the targets of all other checks."""

import socket
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import ClassVar

import names
from api import require
from cluster import EXTERNAL_HOST
from faults.fault import Fault
from faults.network import counted, drop, heal
from faults.watched import WatchedService, deregister
from history import Call, Crowded, now

OWN_CHECKS = 300
EXTERNAL_CHECKS = 100
CHECKS_OF_A_SERVICE = 50
INTERVAL = 2
# The fault has taken effect when this many of the agent's own checks hang.
HANGING_MIN = 250
# A busy agent repeats a run that has timed out, for up to 30 s.
VICTIM_LIMIT = 45


class Crowd(Fault):
    """Its checks have long timeouts. So they cost little CPU time, and a run that waits for them is far too late."""

    targets = ("client", "leader")
    is_alone = True
    is_about_health = True

    # The host names of the targets that the fault spares, and of those that it hits.
    spared_names: ClassVar[tuple[str, ...]] = (EXTERNAL_HOST,)
    victim_name: ClassVar[str] = EXTERNAL_HOST

    def set_up(self, resources: ExitStack) -> None:
        raise NotImplementedError

    def matches(self) -> list[str]:
        """The packets that are dropped."""
        raise NotImplementedError

    def definition(self, number: int) -> dict[str, str]:
        """The target of one of the crowd's checks."""
        raise NotImplementedError

    def hanging(self) -> int:
        raise NotImplementedError

    def start(self) -> None:
        self.host = self.agents[0].api
        self.resources = ExitStack()
        self.set_up(self.resources)

        self.service = WatchedService(self.cluster, self.host, [agent.api for agent in self.cluster.agents])
        healthy = [instance for name in self.spared_names for instance in self.service.add("healthy", name)]
        self.dying = self.service.add("dying", self.spared_names[0])
        # A busy machine may miss this timeout, so no lookup has to have them.
        self.victims = self.service.add("hanging", self.victim_name, timeout="2s")
        self.service.start()
        self.service.demand(healthy + self.dying)

        drop(type(self).__name__, self.matches())
        self._register_crowd()
        self.service.kill(self.dying)
        self.service.expect_hidden(self.dying, f"dead instances leave discovery during `{self.name}`")

    def verify(self) -> None:
        self.service.expect_hidden(self.victims, "instances whose checks hang leave discovery", VICTIM_LIMIT)
        self.service.revive(self.dying)
        self.service.expect_shown(self.dying, f"recovered instances return during `{self.name}`")
        self.service.demand(self.dying)

    def stop(self) -> None:
        self.cluster.expect(
            "hanging checks are deregistered",
            *(partial(deregister, self.host, f"crowd-{first}") for first in range(0, OWN_CHECKS, CHECKS_OF_A_SERVICE)),
            partial(self.cluster.servers[0].api.put, "catalog/deregister", {"Node": "crowd"}),
        )

        self.service.revive(self.dying + self.victims)
        heal(type(self).__name__)
        self.service.expect_shown(self.dying + self.victims, f"all instances return after `{self.name}`", seconds=60)

        self.service.stop()
        self.resources.close()

    def _register_crowd(self) -> None:
        self.cluster.history.add(Crowded(Call(now(), now(), self.host.name), OWN_CHECKS))
        with self.cluster.within(60, "hundreds of checks hang") as patience:
            for first in range(0, OWN_CHECKS, CHECKS_OF_A_SERVICE):
                patience.until(partial(self._register_own, first))
            patience.until(lambda: require(self.hanging() >= HANGING_MIN, f"only {self.hanging()} do"))

            if self.cluster.runs_external_checks:
                patience.until(self._register_external)

        # The rest of the crowd becomes due.
        time.sleep(INTERVAL)

    def _register_own(self, first: int) -> None:
        checks = [self._check(first + number, "10m") for number in range(CHECKS_OF_A_SERVICE)]
        self.host.put("agent/service/register", {"ID": f"crowd-{first}", "Name": "crowd", "Checks": checks})

    def _register_external(self) -> None:
        numbers = range(OWN_CHECKS, OWN_CHECKS + EXTERNAL_CHECKS)
        checks = [{"Name": f"crowd-{number}", "Definition": self._check(number, "60s")} for number in numbers]
        entry = {"Node": "crowd", "Address": EXTERNAL_HOST, "NodeMeta": {"external-node": "true"}, "Checks": checks}
        self.cluster.servers[0].api.put("catalog/register", entry)

    def _check(self, number: int, timeout: str) -> dict[str, str]:
        return {**self.definition(number), "Interval": f"{INTERVAL}s", "Timeout": timeout}


class HangingTargets(Crowd):
    """Checks wait for a connection, for a TLS handshake, or for a response."""

    name = "hanging-targets"

    DROPPED_PORT = 7002
    # The system completes the connections to this port, and nothing reads from them.
    MUTE_PORT = 7003

    def set_up(self, resources: ExitStack) -> None:
        resources.enter_context(socket.create_server((EXTERNAL_HOST, self.MUTE_PORT), backlog=1024))

    def matches(self) -> list[str]:
        ports = [self.DROPPED_PORT, *(victim.port for victim in self.victims)]
        return [f"ip daddr {EXTERNAL_HOST} tcp dport {port}" for port in ports]

    def definition(self, number: int) -> dict[str, str]:
        mute = f"{EXTERNAL_HOST}:{self.MUTE_PORT}"
        kinds = [
            {"TCP": f"{EXTERNAL_HOST}:{self.DROPPED_PORT}"},
            {"HTTP": f"http://{mute}/{number}"},
            {"HTTP": f"https://{mute}/{number}"},
            {"GRPC": mute},
        ]
        return kinds[number % len(kinds)]

    def hanging(self) -> int:
        peers = (line.split()[2] for line in Path("/proc/net/tcp").read_text().splitlines())
        return sum(peer.endswith((f":{self.DROPPED_PORT:04X}", f":{self.MUTE_PORT:04X}")) for peer in peers)


class SilentZone(Crowd):
    """Questions about `far.test` get no answer. The same name server answers those about `near.test`."""

    name = "silent-zone"
    spared_names = ("web.near.test", names.LISTED)
    victim_name = "lost.far.test"

    def set_up(self, resources: ExitStack) -> None:
        resources.enter_context(names.name_server(self.cluster.home / "etc"))

    def matches(self) -> list[str]:
        """If the name server dropped them itself, its queue could overflow and lose the other questions too."""
        # The zone follows the headers of UDP and DNS, and a label of four letters.
        offset = 8 + names.HEADER_BYTES + 5
        zone = b"\3far"
        return [f"ip daddr {names.ADDRESS} udp dport 53 @th,{8 * offset},{8 * len(zone)} 0x{zone.hex()} counter"]

    def definition(self, number: int) -> dict[str, str]:
        target = f"h{number:03}.far.test:80"
        return {"TCP": target} if number % 2 else {"HTTP": f"http://{target}/"}

    def hanging(self) -> int:
        """An estimate: a lookup asks for both kinds of addresses."""
        return counted(type(self).__name__, "packets")[0] // 2
