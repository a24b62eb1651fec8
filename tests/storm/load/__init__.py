"""All clients of a run, each on its own thread."""

import random
from contextlib import suppress

from cluster import Cluster
from gate import Closed
from load.audit import AuditedRequests
from load.external import STEADY_PORT, ExternalHeartbeats, SteadyInstances, external_entry, listen, tcp_check
from load.keys import Backups, ExpiringKeys, Pairs, Registers, Watcher
from load.ledger import Ledger
from load.locks import Locker, UndoneLocks
from load.patient import PatientClient
from load.permanent import PERMANENT_ADDRESS, PermanentLookups
from load.services import AgentInstances, CatalogInstances, catalog_entry
from load.tokens import POLICY, ExpiringTokens, Tokens
from load.worker import Worker
from threads import Threads


def prepare(cluster: Cluster) -> None:
    """Writes what the clients rely on. It can be repeated."""
    api = cluster.servers[0].api
    api.put("kv/secret", b"secret")
    api.put("kv-retention/pair/", {"MaxVersions": 10})
    api.put("kv-retention/undone/", {"MaxAge": "30s"})
    api.put("catalog/register", catalog_entry("lasting", "127.0.1.99"))
    api.put("catalog/register", catalog_entry("permanent", PERMANENT_ADDRESS))
    if cluster.runs_external_checks:
        for address in SteadyInstances.ADDRESSES:
            api.put("catalog/register", external_entry("steady", address, "passing", tcp_check(STEADY_PORT)))
    if api.send("GET", f"acl/policy/name/{POLICY['Name']}").status != 200:
        api.put("acl/policy", POLICY)


class Load:
    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.cluster, self._threads = cluster, Threads()
        # The agents' instances that get no more heartbeats.
        self.dead: set[str] = set()
        kinds: list[type[Worker]] = [Registers, Registers, Registers, Watcher, Pairs, ExpiringKeys, Backups]
        kinds += [Locker, Locker, CatalogInstances, Tokens, ExpiringTokens, Ledger, PermanentLookups]
        kinds += [PatientClient, PatientClient]
        # Earlier releases roll locks back, and do not reopen the audit log.
        kinds += (
            [UndoneLocks, AuditedRequests] if all(agent.binary == cluster.binary for agent in cluster.agents) else []
        )
        if cluster.runs_external_checks:
            self._steady = listen(STEADY_PORT)
            kinds += [SteadyInstances, ExternalHeartbeats]
        self._workers = [kind(cluster, random.Random(rng.random())) for kind in kinds]
        for agent in cluster.clients + cluster.servers[:1]:
            self._workers.append(AgentInstances(cluster, random.Random(rng.random()), agent.api, self.dead))

    def start(self) -> None:
        for worker in self._workers:
            self._threads.start(_work, worker)

    def stop(self) -> None:
        self.cluster.gate.close()
        self._threads.join()


def _work(worker: Worker) -> None:
    with suppress(Closed):
        while True:
            worker.round()
            worker.rest()
