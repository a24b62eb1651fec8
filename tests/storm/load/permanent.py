"""Instances that are healthy for the whole run: in the catalog, with external checks, and at each client agent."""

from dataclasses import dataclass

from api import Api, require
from cluster import Cluster
from history import Call, Healthy, now
from load.external import SteadyInstances
from load.worker import Worker, look_up
from patience import Patience

PERMANENT_ADDRESS = "127.0.1.98"


@dataclass(frozen=True)
class Service:
    name: str
    addresses: tuple[str, ...]
    # The agent at which it is registered, if any.
    host: str = ""


def resident(host: Api) -> Service:
    return Service(f"at-{host.name}", (host.address,), host.name)


def services(cluster: Cluster) -> list[Service]:
    steady = [Service("steady", SteadyInstances.ADDRESSES)] if cluster.runs_external_checks else []
    return [Service("permanent", (PERMANENT_ADDRESS,)), *steady, *(resident(client.api) for client in cluster.clients)]


def find_everywhere(cluster: Cluster, patience: Patience) -> None:
    """Waits until each agent shows all these instances. From then on, stale lookups must have them too."""

    def register(host: Api) -> None:
        """The agent is new, or may have lost its files."""
        name = resident(host).name
        if name not in host.get("agent/services"):
            host.put("agent/service/register", {"Name": name, "Address": host.address})

    def shows_all(api: Api) -> None:
        for service in services(cluster):
            for mode in ("dns", "stale", "cached"):
                found = look_up(cluster, api, service.name, mode)
                is_whole = set(found.addresses) == set(service.addresses) and not found.is_kept
                require(is_whole, f"{api.name} lacks a server's answer with all instances: {found}")

    patience.on_each((client.api for client in cluster.clients), register)
    patience.on_each((agent.api for agent in cluster.agents), shows_all)

    for service in services(cluster):
        for address in service.addresses:
            cluster.history.add(Healthy(Call(now(), now()), service.name, address, service.host, is_everywhere=True))


class PermanentLookups(Worker):
    pause = 0.15

    def round(self) -> None:
        service = self.rng.choice(services(self.cluster))
        mode = self.rng.choice(["dns", "dns", "dns", "default", "consistent", "stale", "cached"])
        with self.cluster.gate.enter(self.rng) as agent:
            self.record(look_up(self.cluster, agent, service.name, mode))
