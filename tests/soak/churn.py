"""The churn of a container platform. Names never repeat, and the amount of live data stays the same."""

import socket
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from deployment import HTTP_PORT, READ, Agent, Deployment

APPLICATIONS = [f"app-{number}" for number in range(10)]
INSTANCES_MAX = 300
TYPE_A = 1
TYPE_SRV = 33

READS = [
    "health/service/{}?passing",
    "health/service/{}?stale",
    "health/service/{}?cached",
    "health/service/app-2?tag={}",
    "health/checks/{}?stale",
    "catalog/service/{}?stale",
    "catalog/service/{}?cached",
    "discovery-chain/{}?cached",
]

Action = Callable[[Random], None]


@dataclass(frozen=True)
class Instance:
    agent: Agent
    id: str
    name: str
    secret: str
    accessor: str
    has_ttl: bool


def new_name(rng: Random, stem: str) -> str:
    return f"{stem}-{rng.getrandbits(48):x}"


class Churn:
    """Each action has its own thread."""

    def __init__(self, deployment: Deployment) -> None:
        self.live: deque[Instance] = deque()
        self._deployment = deployment
        self._server = deployment.servers[0]
        self._paths: dict[str, deque[str]] = {}
        self._connections: deque[socket.socket] = deque()
        self._recent_token = deployment.reader

    def rates(self) -> dict[Action, float]:
        """How often each action happens in a second."""
        return {
            self.instances: 4,
            self.flaps: 8,
            self.crashes: 0.3,
            self.agents: 0.1,
            self.tokens: 1.5,
            self.sessions: 2,
            self.events: 0.3,
            self.queries: 1,
            self.keys: 8,
            self.dns: 25,
            self.lookups: 25,
            self.watches: 7,
            self.restarts: 0.01,
        }

    def instances(self, rng: Random) -> None:
        if len(self.live) >= INSTANCES_MAX:
            old = self.live.popleft()
            old.agent.insist("PUT", f"agent/service/deregister/{old.id}")
            self._server.insist("DELETE", f"acl/token/{old.accessor}")

        agent = self._somewhere(rng)
        name = rng.choice([rng.choice(APPLICATIONS), new_name(rng, "job")])
        ttl = {"TTL": "1h", "Status": "passing"}
        tcp = {"TCP": f"{agent.address}:{HTTP_PORT}", "Interval": "10s"}
        http = {"HTTP": f"http://{agent.address}:{HTTP_PORT}/v1/agent/checks", "Interval": "10s"}
        check = rng.choice([ttl, ttl, ttl, tcp, http])
        connect = {"SidecarService": {"Check": ttl}} if rng.random() < 0.1 else None

        token = self._server.put("acl/token", {"ServiceIdentities": [{"ServiceName": name}]})
        new = Instance(agent, new_name(rng, "task"), name, token["SecretID"], token["AccessorID"], check is ttl)
        body = {"ID": new.id, "Name": name, "Port": 80, "Tags": ["v1", new.id], "Check": check, "Connect": connect}
        agent.put("agent/service/register", body, new.secret)
        self.live.append(new)

    def flaps(self, rng: Random) -> None:
        # The oldest ones are about to go.
        if younger := [one for one in list(self.live)[-INSTANCES_MAX // 2 :] if one.has_ttl]:
            one = rng.choice(younger)
            body = {"Status": rng.choice(["passing", "passing", "critical"]), "Output": new_name(rng, "output")}
            one.agent.put(f"agent/check/update/service:{one.id}", body, one.secret)

    def crashes(self, rng: Random) -> None:
        """Nobody deregisters this instance."""
        check = {"TTL": "1s", "DeregisterCriticalServiceAfter": "1m"}
        self._somewhere(rng).put("agent/service/register", {"Name": new_name(rng, "crashed"), "Check": check})

    def agents(self, rng: Random) -> None:
        agents = self._deployment.short_lived
        self._deployment.add_short_lived()
        agents[-1].put("agent/service/register", {"ID": "spot", "Name": rng.choice(APPLICATIONS)})

        if len(agents) > 3:
            old = agents.popleft()
            rng.choice([old.stop, old.kill])()
            self._server.insist("DELETE", f"acl/token/{old.accessor}")

    def tokens(self, rng: Random) -> None:
        agent = self._somewhere(rng)
        name = new_name(rng, "policy")
        policy = agent.put("acl/policy", {"Name": name, "Rules": f'key "{name}" {{ policy = "write" }} {READ}'})
        self._delete_later("policies", f"acl/policy/{policy['ID']}", 50)

        token = agent.put("acl/token", {"Policies": [{"Name": name}], "ExpirationTTL": "1m"})
        self._recent_token = token["SecretID"]

    def sessions(self, rng: Random) -> None:
        agent = self._somewhere(rng)
        session = agent.put("session/create", {"TTL": "15s", "Behavior": "delete"})["ID"]
        agent.put(f"kv/locks/{session}?acquire={session}", "held")
        agent.put(f"session/{rng.choice(['renew', 'destroy'])}/{session}")

    def events(self, rng: Random) -> None:
        self._somewhere(rng).put(f"event/fire/{new_name(rng, 'event')}", "payload")

    def queries(self, rng: Random) -> None:
        agent = self._somewhere(rng)
        name = new_name(rng, "query")
        created, _ = agent.exchange("POST", "query", {"Name": name, "Service": {"Service": rng.choice(APPLICATIONS)}})
        self._delete_later("queries", f"query/{created['ID']}", 30)

        agent.get(f"query/{name}/execute{rng.choice(['', '?cached'])}")
        agent.resolve(f"{name}.query", TYPE_A)

    def keys(self, rng: Random) -> None:
        path = f"kv/jobs/{new_name(rng, 'key')}"
        self._delete_later("keys", path, 500)
        self._somewhere(rng).put(path + rng.choice(["", "", "?ttl=20s"]), rng.randbytes(100).hex())

    def dns(self, rng: Random) -> None:
        form = rng.choice(["{}.service", "v1.{}.service", "{}.connect", "{}.node"])
        self._somewhere(rng).resolve(form.format(self._name(rng)), rng.choice([TYPE_A, TYPE_SRV]))

    def lookups(self, rng: Random) -> None:
        token = rng.choice([self._deployment.reader, self._recent_token])
        self._somewhere(rng).get(rng.choice(READS).format(self._name(rng)), token)

    def watches(self, rng: Random) -> None:
        """The client hangs up while it waits."""
        agent = self._somewhere(rng)
        name = self._name(rng)
        read = rng.choice([*READS, "kv/jobs/{}?recurse"]).format(name)
        _, index = agent.exchange("GET", read)

        path = f"watch?service={name}" if rng.random() < 0.3 else f"{read}&wait=10m&index={index}"
        self._connections.append(agent.open(path))
        if len(self._connections) > 100:
            self._connections.popleft().close()

    def restarts(self, rng: Random) -> None:
        self._deployment.restart(rng.choice(self._deployment.servers[1:]))
        self._server.insist("POST", "operator/raft/transfer-leader")

    def _somewhere(self, rng: Random) -> Agent:
        busy, *others = self._deployment.clients
        return rng.choice([busy, rng.choice([self._server, *others])])

    def _name(self, rng: Random) -> str:
        live = list(self.live)
        return rng.choice(live).name if live and rng.random() < 0.6 else new_name(rng, "absent")

    def _delete_later(self, kind: str, path: str, kept: int) -> None:
        paths = self._paths.setdefault(kind, deque())
        paths.append(path)
        if len(paths) > kept:
            self._server.insist("DELETE", paths.popleft())
