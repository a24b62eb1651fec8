"""Servers and client agents with ACLs and TLS, on the loopback addresses of the run's own network."""

import base64
import itertools
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import managed
import shim
import usage
from agent import Agent
from api import HTTPS_PORT, RECOVERY_TOKEN, ROOT_TOKEN, Api, Problem, require
from gate import Gate
from history import Call, History, Usage, Wait, now, say
from images import Images
from patience import Patience
from starvation import Starvation

BACKUP_SECONDS, BACKUPS_KEPT = 8, 3
# The address of the services without an agent.
EXTERNAL_HOST = "127.0.0.98"


@dataclass(frozen=True)
class Shape:
    servers: int = 3
    clients: int = 2
    # With a short log, a server that was away needs a snapshot.
    trailing_logs: int = 32
    is_dns_stale: bool = True
    # The first server begins alone, and the others join it.
    is_grown: bool = False
    # Without `raft_multiplier`, the timeouts of Raft adapt.
    adapts: bool = True
    # `curule cluster` sets it up, with certificates that last a minute.
    is_managed: bool = False


class Overdue(Exception):
    """The cluster has missed a time limit. The history has the details."""


def audit_log(home: Path, name: str) -> Path:
    """It is not on the agent's own disk, whose faults would otherwise refuse every request."""
    return home / f"{name}-audit" / "audit.json"


def configuration(shape: Shape, home: Path, name: str, is_server: bool) -> dict[str, Any]:
    tls: dict[str, Any] = {"ca_file": str(home / "consul-agent-ca.pem"), "verify_outgoing": True}
    tokens = {"agent": ROOT_TOKEN, "dns": ROOT_TOKEN, "agent_recovery": RECOVERY_TOKEN}
    own: dict[str, Any] = {"auto_encrypt": {"tls": True}}
    if is_server:
        tls["cert_file"] = str(home / "dc1-server-consul-0.pem")
        tls["key_file"] = str(home / "dc1-server-consul-0-key.pem")
        tokens["initial_management"] = ROOT_TOKEN
        own = {
            "server": True,
            "backups": {
                "snapshot": {"interval": f"{BACKUP_SECONDS}s", "retain": BACKUPS_KEPT},
                "local_storage": {"path": str(home / "backups")},
            },
            "bootstrap_expect": shape.servers,
            "auto_encrypt": {"allow_tls": True},
            "autopilot": {"server_stabilization_time": "2s", "last_contact_threshold": "1s"},
            "raft_snapshot_interval": "5s",
            "raft_snapshot_threshold": 32,
            "raft_trailing_logs": shape.trailing_logs,
            "session_ttl_min": "2s",
        }
    path = audit_log(home, name)
    path.parent.mkdir()
    sink = {"path": str(path), "delivery_guarantee": "enforced", "rotate_bytes": 1 << 20, "rotate_max_files": 3}
    return {
        "acl": {"enabled": True, "default_policy": "deny", "token_ttl": "2s", "tokens": tokens},
        # While servers record RPC, client agents do not combine their reads. So only some runs have that.
        "audit": {"enabled": True, "rpc_enabled": not shape.is_dns_stale, "sink": {"main": sink}},
        "connect": {"enabled": True},
        "disable_update_check": True,
        "dns_config": {"allow_stale": shape.is_dns_stale, "udp_answer_limit": 16},
        "encrypt": base64.b64encode(b"storm".ljust(32)).decode(),
        "performance": {} if shape.adapts else {"raft_multiplier": 2},
        "ports": {"https": HTTPS_PORT, "grpc": -1, "grpc_tls": -1, "serf_wan": -1},
        "retry_interval": "1s",
        "retry_join": [f"127.0.0.{11 + n}" for n in range(shape.servers)],
        "telemetry": {"prometheus_retention_time": "1h", "disable_hostname": True},
        "tls": {"defaults": tls, "internal_rpc": {"verify_incoming": is_server, "verify_server_hostname": True}},
        **own,
    }


class Cluster:
    """The agents begin with the `old` binary if there is one."""

    def __init__(self, shape: Shape, home: Path, binary: Path, old: Path | None = None) -> None:
        self.shape, self.home, self.binary = shape, home, binary
        self.history = History()
        self.authority = home / "consul-agent-ca.pem"
        for words in (["ca", "create"], ["cert", "create", "-server"]):
            subprocess.run([binary, "tls", *words], cwd=home, check=True, stdout=subprocess.DEVNULL)
        self._library = shim.build(home)
        # Earlier releases refuse the setting.
        self.runs_external_checks = old is None

        first = old or binary
        self.servers = [self._agent(f"s{n + 1}", f"127.0.0.{11 + n}", True, first) for n in range(shape.servers)]
        self.clients = [self._agent(f"c{n + 1}", f"127.0.0.{21 + n}", False, first) for n in range(shape.clients)]
        self.retired: list[Agent] = []
        self.images = Images(home / "images")
        self.gate = Gate([agent.api for agent in self.agents])
        self.has_had_wrong_clocks = False
        self._numbers = itertools.count(1)
        self._starved = defaultdict[Agent, Starvation](Starvation)
        self._unused_hosts = iter(range(100, 255))

    def _agent(self, name: str, address: str, is_server: bool, binary: Path) -> Agent:
        config = configuration(self.shape, self.home, name, is_server)
        if self.shape.is_managed:
            config = managed.configuration(config, self.home)
        if self.runs_external_checks and (is_server or not self.shape.is_managed):
            config["external_checks"] = {"enabled": True, "allowed_cidrs": [f"{EXTERNAL_HOST}/32"]}
        return Agent(Api(name, address), self.home, binary, self._library, config, self.history)

    @property
    def agents(self) -> list[Agent]:
        return self.servers + self.clients

    def unused_address(self) -> str:
        return f"127.0.0.{next(self._unused_hosts)}"

    def spare(self, name: str, is_server: bool) -> Agent:
        """An agent that is not one of `agents`. It makes no backups."""
        agent = self._agent(name, self.unused_address(), is_server, self.binary)
        agent.config.pop("backups", None)
        agent.config.pop("external_checks", None)
        return agent

    def enroll(self, agent: Agent) -> None:
        def join() -> None:
            managed.must_set_up(agent, "join", managed.invite(self.servers[0].api, Server=agent.is_server))

        self.expect(f"{agent.name} joins", join)

    def add_server(self) -> Agent:
        """The caller starts it."""
        name = f"s{len(self.servers) + len(self.retired) + 1}"
        server = self._agent(name, self.unused_address(), True, self.binary)
        self.servers.append(server)
        self.publish_servers()
        return server

    def retire(self, server: Agent) -> None:
        server.hold()
        self.servers.remove(server)
        self.retired.append(server)
        self.publish_servers()

    def publish_servers(self) -> None:
        """The load uses the current servers at once. An agent has them in `retry_join` at its next start."""
        for agent in self.agents:
            agent.config["retry_join"] = [server.address for server in self.servers]
        self.gate.replace_all([agent.api for agent in self.agents])

    def number(self) -> int:
        """A number that the run has not used yet."""
        return next(self._numbers)

    def start(self, servers: Sequence[Agent]) -> None:
        threading.Thread(target=self._supervise, daemon=True).start()
        for server in servers:
            server.start()

    def _supervise(self) -> None:
        waited: dict[str, float] = {}
        for tick in itertools.count():
            time.sleep(0.5)
            for agent in self.agents:
                agent.supervise()
                if tick % 4 == 0:
                    waits = usage.cpu_waits(agent)
                    longest = max([0, *(wait - waited.get(key, 0) for key, wait in waits.items())])
                    self._starved[agent].waits.append((now(), longest))
                    waited.update(waits)
                if tick % 10 == 0:
                    for resource, amount in usage.measure(agent).items():
                        self.history.add(Usage(Call(now(), now(), agent.name), resource, amount))

    def patience(self, seconds: float) -> Patience:
        start = now()
        return Patience(seconds, lambda: max(self._starved[agent].since(start) for agent in self.agents))

    def starved_nodes(self) -> set[str]:
        return {agent.node_name for agent in self.agents if self._starved[agent].is_severe(now())}

    @contextmanager
    def within(self, seconds: float, what: str) -> Iterator[Patience]:
        """Records whether the block has succeeded in time. Raises `Overdue` if it has not."""
        patience, problem = self.patience(seconds), ""
        try:
            yield patience
        except Problem as error:
            problem = str(error)
        self.history.add(Wait(Call(patience.start, now()), what, patience.allowed, problem))
        say(f"{what}: {problem or 'yes'}, after {now() - patience.start:.0f} of {patience.allowed:.0f} s")
        if problem:
            raise Overdue

    def expect(self, what: str, *attempts: Callable[[], object], seconds: float = 60) -> None:
        with self.within(seconds, what) as patience:
            for attempt in attempts:
                patience.until(attempt)

    def leader(self) -> Agent | None:
        """The first server that names itself as the leader."""
        return next((server for server in self.servers if claims_to_lead(server, timeout=1)), None)

    def require_voters(self, asked: Agent, voters: Sequence[Agent] = ()) -> None:
        """By default, all servers must vote."""
        listed = asked.api.get("operator/raft/configuration")["Servers"]
        found = sorted((server["Node"], server["Address"], server["Voter"]) for server in listed)
        expected = sorted((server.node_name, f"{server.address}:8300", True) for server in voters or self.servers)
        require(found == expected, f"{asked.name} lists the voters {found}")

    def catch_up(self, patience: Patience, source: Agent, agents: Sequence[Agent]) -> None:
        """Waits until the agents' stale reads have everything that `source` has acknowledged."""

        key = f"kv/probe/progress-{self.number()}"

        def read(agent: Agent) -> None:
            reply = agent.api.send("GET", f"{key}?stale")
            if reply.status == 404:
                # A restore whose caller has hung up may have removed it.
                source.api.put(key)
            require(reply.status == 200, f"{agent.name}: a stale read lacks a new key: {reply.call.error}")

        patience.until(lambda: source.api.put(key))
        patience.on_each(agents, read)


def claims_to_lead(server: Agent, timeout: float = 5) -> bool:
    reply = server.api.send("GET", "status/leader", timeout=timeout)
    return reply.status == 200 and reply.json() == f"{server.address}:8300"
