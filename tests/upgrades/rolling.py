"""Upgrades three servers and a client agent under load, in every order. One more run goes back while the level is held.

After each step, leadership moves to an upgraded server and back, so both versions write for the other. It needs python-consul.
"""

import argparse
import base64
import itertools
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import Agent, wait_until
from application import Application
from harness.agents import kill_all
from workload import Workload

# The followers are alike, so these are all the orders.
ORDERS = sorted(set(itertools.permutations(["leader", "follower", "follower", "client"])))
STEPS_MAX = 20_000


class Cluster:
    def __init__(self, home: Path, number: int) -> None:
        addresses = [f"127.22.{number}.{host}" for host in range(1, 5)]
        joining: dict[str, Any] = {"retry_join": addresses[:3], "retry_interval": "1s"}
        self.client = Agent(home, "client", addresses[3], **joining)
        # One server takes no snapshots and replays its whole log. The others restart from different snapshots.
        self.servers = [
            Agent(home, f"server-{threshold}", address, server=True, bootstrap_expect=3, **joining,
                  raft_snapshot_threshold=threshold, raft_snapshot_interval="1s",
                  autopilot={"server_stabilization_time": "1s"})
            for address, threshold in zip(addresses, [40, 110, 100_000])
        ]
        self.agents = [*self.servers, self.client]

    def report(self) -> dict[str, Any]:
        return self.servers[0].get("operator/autopilot/state") or {"Voters": [], "Servers": {}}

    def await_health(self) -> None:
        wait_until("all agents answer", lambda: all(agent.get("catalog/nodes?stale") for agent in self.agents))
        wait_until("three servers vote", lambda: len((report := self.report())["Voters"]) == 3 and report["Healthy"])

    def leads(self, server: Agent) -> bool:
        return bool(server.get("status/leader") == f"{server.address}:8300")

    def elect(self, server: Agent) -> None:
        path = "operator/raft/transfer-leader?id=" + (server.data / "node-id").read_text().strip()
        wait_until(f"{server.name} leads", lambda: self.leads(server) or not server.send("POST", path))

    def await_equal_states(self) -> None:
        last = max(server["LastIndex"] for server in self.report()["Servers"].values())

        def are_compared() -> bool:
            report = self.report()
            digests = [server["Curule"]["StateDigest"] for server in report["Servers"].values()]
            # At level 13, a server that has loaded a snapshot may spell a node in another letter case.
            excused = {"timelines"} if report.get("FeatureLevel") == 13 else set()
            assert not any(digest and set(digest["Differences"]) - excused for digest in digests), digests
            return len(digests) == 3 and all(digest and digest["Index"] >= last for digest in digests)

        wait_until("the states are compared", are_compared)


class Load:
    """Random writes, writes whose acknowledgements are remembered, and deployments."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster, self.agents = cluster, itertools.cycle(cluster.agents)
        self.acknowledged: list[int] = []
        self.workload, self.stopped = Workload(cluster.client, seed), threading.Event()
        server = cluster.servers[0]
        assert server.put("catalog/register", {"Node": "holder", "Address": "127.0.0.1"})
        self.session = server.put("session/create", {"Node": "holder", "NodeChecks": []})["ID"]
        assert server.put(f"kv/lock?acquire={self.session}") and server.put("kv/counter", b"0")
        assert cluster.client.put("agent/service/register", {"Name": "application"})
        self.application = Application(cluster.client)
        self.pool = ThreadPoolExecutor()
        self.running = [self.pool.submit(self.repeat, step) for step in (self.count, self.write_randomly, self.application.deploy)]

    def repeat(self, step: Callable[[], None]) -> None:
        for _ in range(STEPS_MAX):
            if self.stopped.wait(0.03):
                return
            step()

    def write_randomly(self) -> None:
        self.workload.agent = self.workload.dice.choice(self.cluster.agents)
        self.workload.step()

    def count(self) -> None:
        """Locks the counter and writes it again unchanged, which levels treat differently. Then increments it."""
        agent = next(self.agents)
        for verbs in (["lock", "unlock"], ["set"], ["cas"]):
            if not (stored := agent.get("kv/counter")):
                return
            number = int(base64.b64decode(stored[0]["Value"])) + (verbs == ["cas"])
            entry = {"Key": "counter", "Index": stored[0]["ModifyIndex"], "Session": self.session,
                     "Value": base64.b64encode(b"%d" % number).decode()}
            if not agent.put("txn", [{"KV": entry | {"Verb": verb}} for verb in ["check-index", *verbs]]):
                return
        self.acknowledged.append(number)

    def await_progress(self) -> None:
        target = len(self.acknowledged) + 8
        deployments = self.application.deployments + 2

        def has_progressed() -> bool:
            for running in self.running:
                if running.done():
                    running.result()
            return len(self.acknowledged) >= target and self.application.deployments >= deployments

        wait_until("writes and deployments succeed", has_progressed)

    def finish(self) -> None:
        self.stopped.set()
        for running in self.running:
            running.result()
        assert self.acknowledged == sorted(set(self.acknowledged)), f"the counter went back: {self.acknowledged}"
        for agent in self.cluster.agents:
            wait_until(f"{agent.name} has every write", lambda: (agent.get("kv/counter?raw&stale") or 0) >= self.acknowledged[-1])
            assert agent.get("kv/lock?stale")[0].get("Session") == self.session, f"{agent.name} has lost the lock"
            wait_until("the service is healthy", lambda: agent.get("health/service/application?passing"))
            assert "fenced" not in agent.log.read_text(), f"{agent.name} could not apply the log"


def roll(cluster: Cluster, load: Load, order: Sequence[str], binary: str, **config: Any) -> None:
    *followers, leader = sorted(cluster.servers, key=cluster.leads)
    for role in order:
        agent = followers.pop() if role == "follower" else leader if role == "leader" else cluster.client
        load.await_progress()
        with load.application.without_agent() if role == "client" else nullcontext():
            agent.stop()
            agent.launch(binary, **config)
            cluster.await_health()
        if role != "client":
            cluster.elect(agent)
            load.await_progress()
            cluster.elect(leader)


def upgrade(cluster: Cluster, load: Load, order: Sequence[str], old: str, new: str, goes_back: bool) -> None:
    if goes_back:
        roll(cluster, load, order, new, max_feature_level=1)
        cluster.await_equal_states()
        roll(cluster, load, order, old)
    roll(cluster, load, order, new)
    latest = int(cluster.servers[0].get("agent/self")["Stats"]["curule"]["supported_feature_level"])
    wait_until("the level has risen", lambda: cluster.report().get("FeatureLevel") == latest)
    load.await_progress()
    load.finish()
    cluster.await_equal_states()


def run(number: int, old: str, new: str) -> bool:
    goes_back, order = number == len(ORDERS), ORDERS[number % len(ORDERS)]
    name, began = ", ".join(order) + (", and back" if goes_back else ""), time.monotonic()
    home = Path(tempfile.mkdtemp(prefix="curule-upgrade-"))
    cluster = Cluster(home, number)
    try:
        with ExitStack() as ends:
            ends.callback(kill_all, cluster.agents)
            for agent in cluster.agents:
                agent.launch(old)
            cluster.await_health()
            load = Load(cluster, number)
            ends.callback(load.stopped.set)
            upgrade(cluster, load, order, old, new, goes_back)
    except Exception as error:
        print(f"FAILED: {name}: {error!r}; the logs are in {home}", flush=True)
        return False
    shutil.rmtree(home)
    discovery = f"{load.application.deployments} deployments, {load.application.failed_lookups} failed lookups"
    print(f"passed: {name} ({len(load.acknowledged)} increments, {discovery}, {time.monotonic() - began:.0f} s)", flush=True)
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("runs", nargs="*", type=int, default=range(len(ORDERS), -1, -1), help="default: all")
    options = parser.parse_args()
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda number: run(number, options.old, options.new), options.runs))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))


if __name__ == "__main__":
    main()
