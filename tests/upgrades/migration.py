"""Moves a Consul cluster to Curule's servers and back under load, as docs/consul/moving-from-consul.md describes it."""

import argparse
import base64
import json
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import TOKEN, Agent, wait_until
from deployment import GOSSIP_KEY, Deployment
from fleet import Fleet
from traffic import Traffic
from workload import Workload

PHASES = {"take-over": "leading", "roll-back": "following", "finish": "finishing"}
# How long each side leads, and how long a killed bridge stays down.
DWELL_SECONDS = 3
DOWN_SECONDS = 15


def lists_peerings(agent: Agent) -> bool:
    """Consul's agents ask their leader for that by gRPC."""
    return agent.send("GET", "peerings")[0] == 200


class Run:
    def __init__(self, deployment: Deployment, has_mesh: bool, has_patroni: bool) -> None:
        self.deployment, self.has_patroni, self.dice = deployment, has_patroni, random.Random(1)
        self.client = deployment.clients[0]
        self.primary = self.patroni()
        self.traffic = Traffic(deployment, has_mesh)
        for server in deployment.new:
            deployment.start(server)
        wait_until("Curule's servers wait", lambda: deployment.status()["Phase"] == "waiting")
        self.command("follow")
        self.report("follow")

    def patroni(self) -> object:
        """The lock of the primary. It changes if another node or another session takes it."""
        lock = self.client.get("kv/service/orders/leader?consistent") if self.has_patroni else [{}]
        return [lock[0].get(field) for field in ("Value", "Session", "CreateIndex", "LockIndex")]

    def command(self, *arguments: str) -> None:
        done = self.deployment.migrate(*arguments)
        assert done.returncode == 0, done.stdout

    def repeat(self, *arguments: str) -> None:
        """The manual's advice after a crash."""
        wait_until(f"{arguments[0]} succeeds", lambda: self.deployment.migrate(*arguments).returncode == 0, 300)

    def report(self, what: str, has_crash: bool = False) -> None:
        pause = self.traffic.take_pause()
        self.traffic.verify()
        assert self.patroni() == self.primary, "Patroni has failed over"
        refused, self.traffic.refused = self.traffic.refused, []
        print(f"{time.strftime('%T')} {what}: writes paused for {pause:.2f} s; {len(refused)} failed", *refused[:1], sep="\n    ")
        failures, self.traffic.failures = self.traffic.failures, []
        for failure, count in Counter(failures).items():
            print(f"    {count} times: {failure}")
        # Consul's client agents do not repeat a read if their server has crashed.
        assert all(has_crash and "DNS at consul-client" in failure for failure in failures)

    def compare(self) -> None:
        self.repeat("status", "-compare")
        status = self.deployment.status()
        assert status["Records"] and not any(one["Differing"] for one in status["Records"]), status["Records"]
        assert not status["Answers"]["Differing"], status["Answers"]

    def rounds(self, count: int) -> None:
        for number in range(1, count + 1):
            self.command("take-over")
            time.sleep(DWELL_SECONDS)
            self.report(f"take-over {number}")
            self.command("roll-back")
            assert "Replacing" not in str(self.deployment.status()["Operation"]), "Consul's state had to be repaired"
            time.sleep(DWELL_SECONDS)
            self.report(f"roll-back {number}")
        self.compare()

    def kill_bridge(self, *command: str, at: str = "", delay: float = 0) -> None:
        """Kills the bridge when the command has logged this text, and repeats the command while the bridge is down."""
        deployment = self.deployment
        wait_until("all of Curule's servers are healthy", lambda: not any("Curule" in text for text in deployment.status().get("Blockers", ["Curule"])))
        bridge = next(server for server in deployment.new if server.name == deployment.status()["Bridge"])
        with ThreadPoolExecutor() as pool, bridge.log.open() as log:
            log.read()
            if at:
                pool.submit(deployment.migrate, *command)
                wait_until(f"the bridge logs {at!r}", lambda: at in log.read(), pause=0.002)
            time.sleep(delay)
            bridge.kill()
            time.sleep(DOWN_SECONDS)
            found = deployment.status()["Phase"]
            self.report(f"killed the bridge {delay:.2f} s after {at or 'nothing'!r}; then the phase was {found}", has_crash=True)
            deployment.start(bridge)
        self.repeat(*command)
        assert deployment.status()["Phase"] == PHASES.get(command[0], found)
        self.report(f"repeated {command[0]}")

    def kills(self, count: int) -> None:
        self.kill_bridge("follow")
        for at in ("gives the bridge a vote", *["Writes pause"] * count):
            self.kill_bridge("take-over", at=at, delay=self.dice.uniform(0, 0.1))
            self.kill_bridge("roll-back", at="Writes pause", delay=self.dice.uniform(0, 0.1))
        self.repeat("take-over")
        self.kill_bridge("take-over")
        self.compare()
        self.command("roll-back")

    def kill_consul(self, count: int) -> None:
        """For comparison: what applications notice when Consul's own leader crashes."""
        for _ in range(count):
            leader = next(server for server in self.deployment.old if f"{server.address}:8300" == self.client.get("status/leader"))
            leader.kill()
            time.sleep(DOWN_SECONDS)
            self.report("killed Consul's leader", has_crash=True)
            self.deployment.start(leader)
            wait_until("it votes again", lambda: self.deployment.migrate("follow").returncode == 0 and not self.deployment.status()["Blockers"])

    def fleet(self, count: int) -> None:
        """Agents with an address of their own keep a gRPC connection to the bridge during a take-over and the return."""
        deployment = self.deployment
        bridge = next(server for server in deployment.new if server.name == deployment.status()["Bridge"])
        fleet = Fleet(bridge.address, deployment.client_tls(), count)
        wait_until("all agents are connected", lambda: len(fleet.connected) == count, 300)
        for command in ("take-over", "roll-back"):
            self.command(command)
            for agent in (*deployment.old, *deployment.clients):
                wait_until(f"{agent.name} lists the peerings", partial(lists_peerings, agent))
            self.report(f"{command} with {len(fleet.connected)} agents")
            assert len(fleet.connected) == count

    def rotate_key(self, _: int) -> None:
        """Changes the gossip key before Curule's servers are in the WAN pool. Run it first."""
        deployment, key = self.deployment, base64.b64encode(bytes(range(1, 33))).decode()
        for agent, change in ((deployment.new[0], f"-install={key}"), (deployment.old[0], f"-use={key}"), (deployment.new[1], f"-remove={GOSSIP_KEY}")):
            self.consul_command(agent, "keyring", change)
        deployment.gossip_key = key
        self.rounds(1)

    def reload(self, _: int) -> None:
        self.command("reload")
        self.compare()
        self.report("loaded Consul's state again")

    def replace_consul(self, _: int) -> None:
        """Replaces two of Consul's servers while Curule leads."""
        deployment = self.deployment
        self.command("take-over")
        for number in (1, 2):
            new = deployment.agent(f"consul-{number + 3}", number + 3, server=True, bootstrap_expect=3)
            deployment.agents.append(new)
            deployment.start(new)
            wait_until(f"{new.name} is fed", partial(new.get, "kv/stock/0/0?stale"))
            self.leave(deployment.old[number])
            deployment.old[number] = new
        self.repeat("roll-back")
        self.report("went back to the new servers", has_crash=True)

    def wipe_consul(self, _: int) -> None:
        """Goes back to Consul's servers right after they were started empty. Gossip still shows their old IDs."""
        deployment = self.deployment
        self.command("take-over")
        for old in deployment.old:
            old.kill()
            shutil.rmtree(old.data)
        for old in deployment.old:
            deployment.start(old)
        for old in deployment.old:
            wait_until(f"{old.name} is fed", partial(old.get, "kv/stock/0/0?stale"))
        self.command("roll-back")
        self.report("went back to the wiped servers", has_crash=True)

    def random_writes(self, count: int) -> None:
        """Each side applies every kind of write of the other. The writes also break the mesh, so the load ends."""
        self.command("take-over")
        self.traffic.finish()
        workload = Workload(self.client, 1)
        for command in (["roll-back", "-keep-consul-state"], ["follow"]):
            for _ in range(count * 100):
                workload.agent = workload.dice.choice(self.deployment.agents[:-1])
                workload.step()
            self.compare()
            self.command(*command)

    def finish(self, _: int) -> None:
        deployment = self.deployment
        self.repeat("take-over")
        assert deployment.old[0].put("agent/service/register", {"Name": "beside-consul"})
        wait_until("finish names the service", lambda: "beside-consul" in str(deployment.status()["Endings"]))
        assert deployment.migrate("finish").returncode == 1
        newer = {"Node": "newer", "Address": "127.0.0.1", "Service": {"Service": "newer", "Ports": [{"Name": "http", "Port": 80, "Default": True}]}}
        assert [server.send("PUT", "catalog/register", newer)[0] for server in deployment.new] == [500] * 3
        self.kill_bridge("finish", "-accept-losses", at="no way back", delay=0.05)
        for server in deployment.old:
            self.leave(server)
            self.report(f"{server.name} has left")
        wait_until("the migration ends", lambda: deployment.status()["Phase"] == "none")
        wait_until("newer features work", lambda: all(server.put("catalog/register", newer) for server in deployment.new))
        for server in deployment.new:
            server.stop()
            server.launch(deployment.curule, migrate_from_consul=False)
            wait_until("three servers are healthy", lambda: (health := server.get("operator/autopilot/health")) and health["FailureTolerance"] == 1)
            self.report(f"restarted {server.name}")

    def give_up(self, _: int) -> None:
        """Removes Curule's servers while Consul leads."""
        for server in self.deployment.new:
            server.stop()
        for server in self.deployment.new:
            self.consul_command(self.client, "force-leave", "-prune", server.name)
        wait_until("Consul is healthy", lambda: self.client.get("operator/autopilot/health") and len(self.client.get("status/peers")) == 3)
        self.report("removed Curule's servers")

    def revive(self, _: int) -> None:
        """Loses all of Curule's servers while they lead. They return after Consul was revived with `peers.json`."""
        deployment = self.deployment
        self.repeat("take-over")
        self.traffic.finish()
        wait_until("the feed is complete", lambda: not any(server["Lag"] for server in deployment.status()["ConsulServers"]))
        peers = [{"id": (server.data / "node-id").read_text(), "address": f"{server.address}:8300"} for server in deployment.old]
        for server in deployment.new:
            server.kill()
        for server in deployment.old:
            server.stop()
            (server.data / "raft" / "peers.json").write_text(json.dumps(peers))
        for server in deployment.old:
            deployment.start(server)
        wait_until("Consul accepts writes", lambda: self.client.put("kv/revived", b"1"))
        self.traffic.verify()
        for server in deployment.new:
            deployment.start(server)
        wait_until("Curule notices it", lambda: deployment.status()["Phase"] == "abandoned")
        wait_until("Curule's servers relay to Consul", lambda: all(server.get("kv/revived") for server in deployment.new))

    def leave(self, agent: Agent) -> None:
        agent.allow_exit()
        self.consul_command(agent, "leave")

    def consul_command(self, agent: Agent, name: str, *arguments: str) -> None:
        command = [self.deployment.consul, name, f"-http-addr={agent.address}:8500", f"-token={TOKEN}", *arguments]
        subprocess.run(command, check=True, capture_output=True)


SCENARIOS: dict[str, Callable[[Run, int], None]] = {
    "rounds": Run.rounds, "kills": Run.kills, "kill-consul": Run.kill_consul,
    "fleet": Run.fleet, "rotate-key": Run.rotate_key, "reload": Run.reload, "replace-consul": Run.replace_consul,
    "wipe-consul": Run.wipe_consul,
    # Each of these ends a run.
    "random-writes": Run.random_writes, "finish": Run.finish, "give-up": Run.give_up, "revive": Run.revive,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("consul", help="the binary of Consul 1.16.3")
    parser.add_argument("curule")
    parser.add_argument("scenarios", nargs="+", help=f"{', '.join(SCENARIOS)}; a number after a colon repeats: rounds:20")
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--envoy", help="sends requests through two sidecars")
    parser.add_argument("--patroni", nargs=2, metavar=("PATRONI", "POSTGRES_BIN_DIR"))
    parser.add_argument("--network", default="127.26.0")
    parser.add_argument("--raft-multiplier", type=int, default=5)
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="curule-migration-"))
    print(f"The logs are in {home}", flush=True)
    deployment = Deployment(home, options.consul, options.curule, options.network, options.raft_multiplier)
    try:
        deployment.start_consul(options.keys)
        assert deployment.clients[0].put("agent/service/register", {"Name": "db"})
        if options.envoy:
            deployment.start_mesh(options.envoy)
        if options.patroni:
            deployment.start_patroni(*options.patroni)
        wait_until("db is in the catalog", lambda: deployment.clients[1].get("health/service/db?passing"))
        run = Run(deployment, bool(options.envoy), bool(options.patroni))
        try:
            for name, _, count in (scenario.partition(":") for scenario in options.scenarios):
                SCENARIOS[name](run, int(count or 1))
        finally:
            traffic = run.traffic
            traffic.finish()
            print(f"{len(traffic.acknowledged)} writes, {traffic.lookups} DNS lookups, {traffic.requests} mesh requests")
        assert not traffic.failures, traffic.failures
    finally:
        deployment.stop()
    shutil.rmtree(home)


if __name__ == "__main__":
    main()
