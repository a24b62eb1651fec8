"""One client of the cluster. It repeats a round of requests, each at a random agent."""

import random
import time
from collections.abc import Sequence
from typing import Any

from api import Api, Cut, Reply
from cluster import Cluster
from history import Lookup, Seen


class Worker:
    # The mean of the seconds between two rounds.
    pause = 0.5

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.cluster, self.rng, self.record = cluster, rng, cluster.history.add

    def round(self) -> None:
        raise NotImplementedError

    def rest(self) -> None:
        time.sleep(self.rng.uniform(0, 2 * self.pause))

    def send(
        self, method: str, path: str, body: Any = b"", token: str = "", among: Sequence[Api] = (), cut: bool = False
    ) -> Reply:
        """With `cut`, the client sometimes hangs up."""
        cuts: list[Cut] = ["body", "response"]
        how = self.rng.choice(cuts) if cut and self.rng.random() < 0.1 else None
        with self.cluster.gate.enter(self.rng, among) as agent:
            return agent.send(method, path, body, token=token, timeout=4, cut=how)

    def look_for(self, service: str, *sought: str) -> None:
        """Records the healthy instances of a service, from DNS or from the API.

        What a client agent answers without a leader may be as old as its last lookup, so it may have dead instances.
        """
        mode = self.rng.choice(["dns", "dns", "default", "consistent", "stale"])
        with self.cluster.gate.enter(self.rng) as agent:
            lookup = look_up(self.cluster, agent, service, mode)

        self.record(lookup)
        if lookup.call.outcome == "ok" and not lookup.is_kept:
            self.record(Seen(lookup.call, "instance", lookup.addresses, lookup.is_stale, sought))


def look_up(cluster: Cluster, agent: Api, service: str, mode: str) -> Lookup:
    if mode == "dns":
        call, addresses, is_offline = agent.resolve(service)
    else:
        query = "passing" if mode == "default" else f"passing&{mode}"
        reply = agent.send("GET", f"health/service/{service}?{query}", timeout=4)
        call = reply.call
        addresses = [entry["Service"]["Address"] for entry in reply.json()] if reply.status == 200 else []
        is_offline = not reply.has_leader

    is_stale = cluster.shape.is_dns_stale if mode == "dns" else mode in ("stale", "cached")
    # A managed cluster has `offline_discovery.default_reads`.
    may_be_kept = is_stale or (mode == "default" and cluster.shape.is_managed)
    is_kept = may_be_kept and is_offline and any(client.name == agent.name for client in cluster.clients)
    return Lookup(call, service, mode, tuple(addresses), is_stale, is_kept)


def new_address(cluster: Cluster) -> str:
    """Names an instance. Nothing connects to it."""
    number = cluster.number()
    return f"127.{1 + (number >> 16)}.{number >> 8 & 255}.{number & 255}"
