"""After the faults, everything must work again on every agent, without an operator."""

import socket
import ssl
import time
from collections.abc import Sequence
from datetime import datetime
from functools import partial

from api import HTTPS_PORT, Api, Problem, require
from cluster import Cluster
from history import Call, Recovered, now
from load.external import external_entry, listen, tcp_check
from load.ledger import read_ledger
from load.permanent import find_everywhere
from load.services import agent_entry, catalog_entry
from load.tokens import TOKEN
from load.worker import new_address
from patience import Patience
from tables import TABLES, have_equal_data
from threads import Threads

LIMIT = 60


def await_recovery(cluster: Cluster, dead: frozenset[str] = frozenset()) -> None:
    """`dead` are instances of the service `web` that have failed. Raises `Overdue`."""
    first, apis = cluster.servers[0], [agent.api for agent in cluster.agents]
    with cluster.within(LIMIT, "everything works again") as patience:
        cluster.catch_up(patience, first, cluster.agents)
        recovered = Recovered(Call(patience.start, now()))
        patience.until(partial(read_ledger, cluster))
        last_index = patience.until(lambda: raft_figure(first.api, "applied_index"))
        patience.on_each(apis, partial(knows_all_members, cluster))
        patience.until(lambda: has_healthy_voters(cluster))
        for attempt in (takes_writes_and_locks, wakes_watchers):
            patience.on_each(apis, partial(attempt, cluster))
        patience.on_each(apis, registers_services)
        ends_instances(cluster, patience, apis)
        if cluster.runs_external_checks:
            checks_external_instances(cluster, patience, apis)
        revokes_tokens(patience, apis)
        patience.on_each(apis, has_valid_certificates)
        patience.on_each(apis, partial(hides, "web", dead))
        patience.until(partial(has_no_unsynced_instances, first.api))
        servers = [server.api for server in cluster.servers]
        patience.on_each(servers, partial(has_snapshot, last_index))
        find_everywhere(cluster, patience)
        cluster.gate.admit_only([])
        try:
            for table in TABLES:
                patience.until(partial(have_equal_data, cluster.history, servers, table))
        finally:
            cluster.gate.admit_all()
        cluster.history.add(recovered)


def raft_figure(api: Api, name: str) -> int:
    return int(api.get("agent/self")["Stats"]["raft"][name])


def knows_all_members(cluster: Cluster, api: Api) -> None:
    statuses = sorted((member["Name"], member["Status"]) for member in api.get("agent/members"))
    alive = [name for name, status in statuses if status == 1]
    require(alive == sorted(agent.node_name for agent in cluster.agents), f"{api.name}: the statuses are {statuses}")


def has_healthy_voters(cluster: Cluster) -> None:
    leaders = {agent.name: agent.api.get("status/leader") for agent in cluster.agents}
    require(len(set(leaders.values())) == 1, f"the agents name different leaders: {leaders}")
    cluster.require_voters(cluster.servers[0])
    for server in cluster.servers[0].api.get("operator/autopilot/state")["Servers"].values():
        require(server["Healthy"], f"autopilot: {server['Name']} is not healthy")
        differences = (server.get("Curule", {}).get("StateDigest") or {}).get("Differences")
        require(not differences, f"autopilot: {server['Name']} has other data than the majority: {differences}")


def takes_writes_and_locks(cluster: Cluster, api: Api) -> None:
    key = f"kv/probe/{api.name}-{cluster.number()}"
    require(api.put(f"{key}?cas=0", b"1"), f"{api.name}: a check-and-set of a new key has failed")
    session = api.put("session/create", {"TTL": "30s"})["ID"]
    require(api.put(f"{key}?acquire={session}"), f"{api.name}: a free lock cannot be acquired")
    api.put(f"session/destroy/{session}")
    api.must("GET", f"{key}?consistent")
    api.must("DELETE", key)


def wakes_watchers(cluster: Cluster, api: Api) -> None:
    key, watching = f"kv/probe/watched-{api.name}", Threads()
    api.put(key, cluster.number())
    index = api.must("GET", key).index
    # The query would time out long after its caller.
    watching.start(lambda path: api.must("GET", path, timeout=10), f"{key}?index={index}&wait=1m")
    time.sleep(0.05)
    cluster.servers[0].api.put(key, cluster.number())
    watching.join()


def registers_services(api: Api) -> None:
    address = f"127.0.1.{api.address.split('.')[-1]}"
    api.put("agent/service/register", agent_entry("probe", address, "1h"))
    require(address in healthy(api, "probe", ""), f"{api.name}: the catalog lacks a service of this agent")
    api.put(f"agent/service/deregister/{address}")


def healthy(api: Api, service: str, mode: str) -> set[str]:
    if mode != "dns":
        return {entry["Service"]["Address"] for entry in api.get(f"health/service/{service}?passing&{mode}")}
    call, addresses, _ = api.resolve(service)
    require(call.outcome == "ok", f"{api.name}: DNS: {call.error}")
    return set(addresses)


def shows(service: str, address: str, api: Api) -> None:
    for mode in ("dns", "cached"):
        require(address in healthy(api, service, mode), f"{api.name}: the {mode} answer lacks a new instance")


def hides(service: str, dead: frozenset[str], api: Api) -> None:
    for mode in ("dns", "stale", "cached"):
        found = healthy(api, service, mode) & dead
        require(not found, f"{api.name}: the {mode} answer has the dead instances {sorted(found)}")


def has_no_unsynced_instances(api: Api) -> None:
    """The leader adds these checks while an agent cannot write to the catalog."""
    left = [check["CheckID"] for check in api.get("health/state/any") if check["CheckID"].startswith("_unsynced:")]
    require(not left, f"the catalog still has the checks {left}")


def ends_instances(cluster: Cluster, patience: Patience, apis: Sequence[Api]) -> None:
    address = new_address(cluster)
    patience.until(lambda: apis[0].put("catalog/register", catalog_entry("brief", address)))
    patience.on_each(apis, partial(shows, "brief", address))
    patience.until(lambda: apis[0].put("catalog/deregister", {"Node": "outside", "ServiceID": address}))
    patience.on_each(apis, partial(hides, "brief", frozenset([address])))


def checks_external_instances(cluster: Cluster, patience: Patience, apis: Sequence[Api]) -> None:
    address = new_address(cluster)
    with listen() as listener:
        entry = external_entry("checked", address, "critical", tcp_check(listener.getsockname()[1]))
        patience.until(lambda: apis[0].put("catalog/register", entry))
        patience.on_each(apis, partial(shows, "checked", address))
        listener.shutdown(socket.SHUT_RDWR)
        patience.on_each(apis, partial(hides, "checked", frozenset([address])))
    patience.until(lambda: apis[0].put("catalog/deregister", {"Node": "external", "ServiceID": address}))


def revokes_tokens(patience: Patience, apis: Sequence[Api]) -> None:
    token = patience.until(lambda: apis[0].put("acl/token", TOKEN))

    def answers(status: int, api: Api) -> None:
        for path in ("kv/secret?stale", "health/service/brief?cached", "agent/services"):
            found = api.send("GET", path, token=token["SecretID"]).status
            require(found == status, f"{api.name}: /v1/{path} answers a token with {found}, and not with {status}")

    def revoke() -> None:
        reply = apis[0].send("DELETE", f"acl/token/{token['AccessorID']}")
        require(reply.status in (200, 404), f"{apis[0].name}: a token cannot be deleted: {reply.call.error}")

    patience.on_each(apis, partial(answers, 200))
    patience.until(revoke)
    patience.on_each(apis, partial(answers, 403))


def has_valid_certificates(api: Api) -> None:
    """The leaf that the agent hands out, and the one of its HTTPS port if that comes from `auto_encrypt`."""
    leaf = api.get("agent/connect/ca/leaf/web")
    start, end = (datetime.strptime(leaf[key], "%Y-%m-%dT%H:%M:%S%z") for key in ("ValidAfter", "ValidBefore"))
    require(start.timestamp() <= time.time() < end.timestamp(), f"{api.name}: a leaf is valid from {start} to {end}")
    about = api.get("agent/self")
    if not about["DebugConfig"]["AutoEncryptTLS"]:
        return
    context = ssl.create_default_context(cadata=api.must("GET", "connect/ca/roots?pem=true").body.decode())
    context.check_hostname = False
    try:
        with socket.create_connection((api.address, HTTPS_PORT), timeout=5) as link:
            context.wrap_socket(link).close()
    except OSError as error:
        raise Problem(f"{api.name}: HTTPS: {error}") from error


def has_snapshot(index: int, api: Api) -> None:
    newest = raft_figure(api, "last_snapshot_index")
    require(newest >= index, f"{api.name} takes no snapshots: its newest is at {newest}, and its log past {index}")
