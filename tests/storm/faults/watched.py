"""A service whose instances have real targets. A fault ends and revives them, and discovery must follow."""

import itertools
import socket
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from api import Api, require
from cluster import EXTERNAL_HOST, Cluster
from history import Call, Ended, Healthy, Hidden, Lookup, Revived, now, say
from load.external import external_entry, listen
from load.worker import look_up, new_address
from threads import Threads

MODES = ("dns", "default", "stale", "cached")
# The seconds in which discovery follows an agent's own check.
OWN_LIMIT = 15
# An external check may first have to move, and other agents confirm its failure.
EXTERNAL_LIMIT = 30
# The system gives these ports to no other socket while a target is dead.
FIRST_PORT = 7100


@dataclass
class Instance:
    role: str
    address: str
    is_external: bool
    port: int
    check: dict[str, str]
    listener: socket.socket | None = None

    def __str__(self) -> str:
        return f"the {self.role} {'external' if self.is_external else 'own'} instance {self.address}"

    def close(self) -> None:
        if self.listener:
            self.listener.shutdown(socket.SHUT_RDWR)
            self.listener.close()
            self.listener = None


class WatchedService:
    """`host` runs the checks that are not external. The checks `lookups` and `dead` judge the answers of `asked`."""

    def __init__(self, cluster: Cluster, host: Api, asked: Sequence[Api]) -> None:
        self.cluster = cluster
        self.host = host
        self.asked = asked
        self.name = f"watched-{cluster.number()}"
        self._record = cluster.history.add
        self._instances: list[Instance] = []
        self._is_over = threading.Event()
        self._watching = Threads()

    def add(self, role: str, name: str = EXTERNAL_HOST, timeout: str = "10s", only_own: bool = False) -> list[Instance]:
        """Adds an instance of the agent and an external one. `start` registers them."""
        first = len(self._instances)
        has_external = self.cluster.runs_external_checks and not only_own
        for is_external in (False, True) if has_external else (False,):
            port = FIRST_PORT + len(self._instances)
            check = {"TCP": f"{name}:{port}", "Interval": "1s", "Timeout": timeout}
            self._instances.append(Instance(role, new_address(self.cluster), is_external, port, check, listen(port)))
            say(f"{self.name} has {self._instances[-1]}")
        return self._instances[first:]

    def start(self) -> None:
        registrations = (partial(self._register, instance) for instance in self._instances)
        self.cluster.expect("the watched instances are registered", *registrations)
        self.expect_shown(self._instances, "new instances enter discovery", seconds=60)
        self._watching.start(self._watch, self.cluster.servers[0].api)

    def stop(self) -> None:
        self._is_over.set()
        self._watching.join()
        self.remove(self._instances[:])

    def kill(self, instances: Sequence[Instance]) -> None:
        self.excuse(instances)
        for instance in instances:
            instance.close()

    def revive(self, instances: Sequence[Instance]) -> None:
        for instance in instances:
            self._record(Revived(Call(now(), now()), instance.address))
            instance.listener = instance.listener or listen(instance.port)

    def remove(self, instances: Sequence[Instance]) -> None:
        self.excuse(instances)
        self.cluster.expect("instances are deregistered", *(partial(self._deregister, each) for each in instances))
        for instance in instances:
            instance.close()
            self._instances.remove(instance)

    def demand(self, instances: Sequence[Instance]) -> None:
        """From now on, each lookup must have these instances."""
        for instance in instances:
            self._record(Healthy(Call(now(), now()), self.name, instance.address, is_everywhere=True))

    def excuse(self, instances: Sequence[Instance]) -> None:
        for instance in instances:
            self._record(Ended(Call(now(), now()), "instance", instance.address, now()))

    def expect_shown(self, instances: Sequence[Instance], what: str, seconds: float = OWN_LIMIT) -> None:
        self._expect(instances, True, what, seconds)

    def expect_hidden(self, instances: Sequence[Instance], what: str, seconds: float = OWN_LIMIT) -> None:
        """From then on, no lookup may have these instances until they are revived."""
        self._expect(instances, False, what, seconds)
        for instance in instances:
            self._record(Hidden(Call(now(), now()), self.name, instance.address))

        # So `dead` has its minimum of cases, however brief the fault is.
        self.cluster.expect("they stay out", partial(self._require_everywhere, instances, False))

    def _expect(self, instances: Sequence[Instance], is_shown: bool, what: str, seconds: float) -> None:
        for is_external, limit in ((False, seconds), (True, max(seconds, EXTERNAL_LIMIT))):
            if group := [instance for instance in instances if instance.is_external == is_external]:
                attempt = partial(self._require_everywhere, group, is_shown)
                self.cluster.expect(what + " (external checks)" * is_external, attempt, seconds=limit)

    def _require_everywhere(self, instances: Sequence[Instance], is_shown: bool) -> None:
        for api, mode in itertools.product(self.asked, MODES):
            lookup = look_up(self.cluster, api, self.name, mode)
            self._record(lookup)
            require(lookup.call.outcome == "ok", f"{api.name}: the {mode} lookup has failed: {lookup.call.error}")

            for instance in instances:
                problem = f"{api.name}: the {mode} answer {'lacks' if is_shown else 'has'} {instance}"
                require((instance.address in lookup.addresses) == is_shown, problem)

    def _watch(self, server: Api) -> None:
        """The blocking query also sees a wrong state that lasts only for a moment."""
        index = 0
        for mode, api in itertools.cycle(itertools.product(MODES, self.asked)):
            if self._is_over.is_set() or self.cluster.gate.is_closed:
                return

            reply = server.send("GET", f"health/service/{self.name}?passing&index={index}&wait=300ms")
            if reply.status == 200:
                index = reply.index
                addresses = tuple(entry["Service"]["Address"] for entry in reply.json())
                self._record(Lookup(reply.call, self.name, "blocking", addresses, is_stale=False, is_kept=False))
            else:
                time.sleep(0.3)

            self._record(look_up(self.cluster, api, self.name, mode))

    def _register(self, instance: Instance) -> None:
        if instance.is_external:
            entry = external_entry(self.name, instance.address, "critical", instance.check)
            self.cluster.servers[0].api.put("catalog/register", entry)
        else:
            entry = {"ID": instance.address, "Name": self.name, "Address": instance.address, "Check": instance.check}
            self.host.put("agent/service/register", entry)

    def _deregister(self, instance: Instance) -> None:
        if instance.is_external:
            self.cluster.servers[0].api.put("catalog/deregister", {"Node": "external", "ServiceID": instance.address})
        else:
            deregister(self.host, instance.address)


def deregister(host: Api, service_id: str) -> None:
    """An earlier attempt may have taken effect without an answer."""
    reply = host.send("PUT", f"agent/service/deregister/{service_id}", timeout=15)
    require(reply.status in (200, 404), f"{host.name} does not deregister {service_id}: {reply.call.error}")
