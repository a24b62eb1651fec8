"""A small cluster with some keys and a service, and the steps that an operator's runbooks are made of."""

import json
import shutil
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from counts import Count, Counts
from rig.agents import Agent
from rig.site import Site
from rig.waiting import happens, now, wait_for

KEYS = {f"data/{number}" for number in range(5)}
# After this time, the operator takes a further step.
PATIENCE = 120


def kill(*agents: Agent) -> None:
    for agent in agents:
        agent.process.kill()


def stop(*agents: Agent) -> None:
    for agent in agents:
        agent.process.stop()


def start(*agents: Agent) -> None:
    for agent in agents:
        agent.start()


def configure(agent: Agent, **settings: object) -> None:
    file = agent.host.folder / "etc/agent.json"
    file.write_text(json.dumps({**json.loads(file.read_text()), **settings}))


def wipe(*folders: Path) -> None:
    for folder in folders:
        shutil.rmtree(folder)


def node_id(agent: Agent) -> str:
    return (agent.data / "node-id").read_text().strip()


def give_peers(servers: Sequence[Agent]) -> None:
    peers = [{"id": node_id(server), "address": f"{server.host.address}:8300"} for server in servers]
    for server in servers:
        (server.data / "raft/peers.json").write_text(json.dumps(peers))


def voters(agent: Agent) -> set[str]:
    listed = agent.get("/v1/operator/raft/configuration")["Servers"]
    return {server["Node"] for server in listed if server["Voter"]}


def names(agents: Sequence[Agent]) -> set[str]:
    return {agent.host.name for agent in agents}


def writes(agent: Agent) -> bool:
    return bool(agent.put("/v1/kv/probe", now()))


def has_keys(server: Agent) -> bool:
    return set(server.get("/v1/kv/data/?keys&stale")) == KEYS


class Drill:
    def __init__(self, site: Site, counts: Counts, servers: int = 3) -> None:
        self.site = site
        self.counts = counts
        site.start_servers(servers)
        self.servers = list(site.servers)
        self.app = site.client("app", service={"name": "web", "port": 80})

        for key in KEYS:
            self.app.put(f"/v1/kv/{key}", 1)
        self.await_voters(self.servers)
        wait_for("the service", self.works)
        for server in self.servers:
            wait_for("the keys", partial(has_keys, server))
        self.list_servers(self.servers)

    @property
    def agents(self) -> list[Agent]:
        return [*self.servers, self.app]

    def works(self) -> bool:
        return writes(self.app) and bool(self.app.get("/v1/health/service/web?passing"))

    def await_voters(self, servers: Sequence[Agent]) -> None:
        wait_for("the voters", lambda: voters(servers[0]) == names(servers))

    def leader_first(self) -> list[Agent]:
        leader = self.app.get("/v1/status/leader")
        return sorted(self.servers, key=lambda server: leader != f"{server.host.address}:8300")

    def list_servers(self, servers: Sequence[Agent]) -> None:
        """As a DNS name in `retry_join` does."""
        for agent in self.agents:
            configure(agent, retry_join=[server.host.address for server in servers], retry_interval="2s")

    def move(self, agents: Sequence[Agent], addresses: Sequence[str]) -> None:
        for agent, address in zip(agents, addresses, strict=True):
            agent.host.address = address
            agent.host.ip("address flush dev eth0", f"address add {address}/16 dev eth0")

        for agent in self.agents:
            agent.host.ip("neigh flush all")
        self.list_servers(self.servers)

    def new_cluster(self, name: str) -> Agent:
        """One server that joins nothing."""
        server = self.site.add_server(name, bootstrap_expect=1, retry_join=[])
        wait_for(f"{name} to lead", lambda: writes(server))
        return server

    def snapshot(self, action: str, agent: Agent) -> None:
        token = [f"-token={agent.token}"] if agent.token else []
        agent.command("snapshot", action, *token, self.site.home / "backup.snap")

    def count_step_unless(self, condition: Callable[[], object], step: Callable[[], object]) -> None:
        is_done = happens(condition, PATIENCE)
        if not is_done:
            step()
            wait_for("the effect of a further step", condition)
        self.counts.add(Count.OPERATOR_STEPS, int(not is_done))

    def finish(self, has_data: bool = True) -> None:
        """Counts what it takes until the application writes and finds its service, and which keys are lost."""
        began = now()

        def restart_app() -> None:
            stop(self.app)
            start(self.app)

        self.count_step_unless(self.works, restart_app)
        self.counts.notes.append(f"the application works again after {now() - began:.0f} s")

        found = set(self.app.get("/v1/kv/?keys"))
        self.counts.add(Count.LOST_KEYS, len(KEYS - found) if has_data else 0)
        self.counts.judged("recoveries", 1, 1)
