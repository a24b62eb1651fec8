"""Two groups of servers with different histories meet."""

import json
import shutil
import time
from collections.abc import Sequence
from functools import partial

import doctor
import managed
from agent import Agent
from api import Problem, require
from cluster import Cluster
from faults.network import between, drop, heal

# A server that wrongly gives up its history has this many seconds to do so.
APART_SECONDS = 5


def peers_of(servers: Sequence[Agent]) -> list[dict[str, str]]:
    return [{"id": (s.data / "node-id").read_text().strip(), "address": f"{s.address}:8300"} for s in servers]


def give_peers(server: Agent, peers: list[dict[str, str]]) -> None:
    (server.data / "raft/peers.json").write_text(json.dumps(peers))


def make_current(cluster: Cluster, servers: Sequence[Agent]) -> None:
    """Holds the load back, and waits until these servers have all writes."""
    cluster.gate.admit_only([])
    with cluster.within(60, "the servers are current") as patience:
        cluster.catch_up(patience, servers[0], servers)


class Sides:
    """The `strays` come with another history. The other servers have the load, and must keep the client agents."""

    def __init__(self, cluster: Cluster, strays: Sequence[Agent]) -> None:
        self.cluster = cluster
        self.strays = strays
        self.rest = [agent for agent in cluster.agents if agent not in strays]
        # The key that only the strays have, if they have taken a write.
        self.stray_key: str | None = None
        # The strays stay apart until the operator decides. Otherwise they must join by themselves.
        self.need_order = False

    def serve_without_strays(self) -> None:
        self.cluster.gate.admit_only([agent.api for agent in self.rest])
        with self.cluster.within(60, "the serving side takes writes") as patience:
            self.cluster.catch_up(patience, self.rest[0], self.rest)

    def cut(self) -> None:
        drop("sides", [between(self.strays, self.rest), between(self.rest, self.strays)])

    def connect(self) -> None:
        heal("sides")

    def start_strays(self) -> None:
        for server in self.strays:
            server.release()

    def await_stray_leader(self) -> None:
        read = partial(self.strays[0].api.get, "catalog/nodes?consistent")
        self.cluster.expect("the strays elect their own leader", read)

    def write_at_strays(self) -> None:
        self.stray_key = f"kv/probe/stray-{self.cluster.number()}"
        self.need_order = True
        write = partial(self.strays[0].api.put, self.stray_key)
        self.cluster.expect("the strays take a write", write, self._have_their_write)

    def reunite(self) -> None:
        if self.need_order:
            self._expect_apart()
        if self.cluster.shape.is_managed:
            self.cluster.expect("the servers that were left out are invited", self._invite_left_out)
        if self.need_order:
            self._discard()

        with self.cluster.within(60, "the strays follow the serving side") as patience:
            self.cluster.catch_up(patience, self.rest[0], self.cluster.agents)
        self.cluster.gate.admit_all()

        if self.stray_key:
            self._delete_discarded()

    def _invite_left_out(self) -> None:
        serving = self.rest[0]
        left_out = {member["Node"] for member in serving.api.get("operator/cluster")["Members"] if member["LeftOut"]}

        for server in self.strays:
            if server.name in left_out:
                terms = {"Server": True, "Node": server.name, "Replace": True, "Addresses": [serving.address]}
                managed.must_set_up(server, "join", managed.invite(serving.api, **terms))

    def _have_their_write(self) -> None:
        for server in self.strays:
            server.api.get(f"{self.stray_key}?stale")

    def _expect_apart(self) -> None:
        reports = (partial(doctor.names, {"histories_differ"}, [side[0]]) for side in (self.rest, self.strays))
        self.cluster.expect("doctor names the two histories on both sides", *reports)

        time.sleep(APART_SECONDS)
        self.serve_without_strays()
        if self.stray_key:
            self.cluster.expect("the strays keep their write", self._have_their_write, seconds=10)

    def _discard(self) -> None:
        key = f"kv/probe/serving-{self.cluster.number()}"

        def order(server: Agent) -> None:
            try:
                server.api.must("PUT", f"operator/raft/discard-history?follow={self.rest[0].address}:8300")
            except Problem as refusal:
                # A server needs no order once a majority of its voters has changed sides.
                require(server.api.send("GET", f"{key}?stale").status == 200, str(refusal))

        orders = (partial(order, server) for server in self.strays)
        self.cluster.expect("the strays take the operator's order", partial(self.rest[0].api.put, key), *orders)

    def _delete_discarded(self) -> None:
        def has_files(server: Agent) -> None:
            require(any(server.data.glob("raft/set-aside-*")), f"{server.name} has no set-aside directory")

        files = (partial(has_files, server) for server in self.strays)
        report = partial(doctor.names, {"entries_discarded"}, self.rest[:1])
        self.cluster.expect("the discarded entries are kept, and doctor names them", *files, report)

        for server in self.strays:
            for folder in server.data.glob("raft/set-aside-*"):
                shutil.rmtree(folder)
