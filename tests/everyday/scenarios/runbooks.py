"""An operator rebuilds, restores, renames and moves a cluster. Storm has the runbooks that overlap with its faults."""

import shutil
import time
from collections.abc import Callable
from functools import partial

from counts import Count, Counts
from drills import Drill, configure, give_peers, has_keys, kill, start, stop, wipe, writes
from rig.site import Site
from rig.waiting import wait_for
from scenarios.scenario import AFTERMATH, Scenario

TOKEN = "6f0c1a52-0000-4000-8000-000000000001"


def fresh_addresses(count: int) -> list[str]:
    return [f"10.7.1.{number}" for number in range(1, count + 1)]


def power_loss(site: Site, counts: Counts) -> None:
    drill = Drill(site, counts)
    kill(*drill.agents)
    start(*drill.agents)
    drill.finish()


def compose_down_and_up(renames: bool, site: Site, counts: Counts) -> None:
    """Each container gets the address of another one."""
    drill = Drill(site, counts)
    kill(*drill.agents)

    addresses = [agent.host.address for agent in drill.agents]
    drill.move(drill.agents, addresses[1:] + addresses[:1])
    for agent in drill.agents if renames else []:
        configure(agent, node_name=f"new-{agent.host.name}")

    start(*drill.agents)
    drill.finish()


def servers_move(site: Site, counts: Counts) -> None:
    """As the pods of a StatefulSet do. The client agent stays up."""
    drill = Drill(site, counts)
    kill(*drill.servers)
    drill.move(drill.servers, fresh_addresses(3))
    start(*drill.servers)
    drill.finish()


def volumes_wiped(servers: int, app: str, site: Site, counts: Counts) -> None:
    drill = Drill(site, counts, servers)
    stopped = drill.servers if app == "stays" else drill.agents
    kill(*stopped)
    wipe(*(server.data for server in drill.servers))
    if app == "moves":
        drill.move(drill.agents, fresh_addresses(servers + 1))

    start(*stopped)
    drill.finish(has_data=False)


def peers_at_every_start(site: Site, counts: Counts) -> None:
    drill = Drill(site, counts)
    for _ in range(2):
        kill(*drill.servers)
        give_peers(drill.servers)
        start(*drill.servers)
        drill.finish()


def raft_deleted(site: Site, counts: Counts) -> None:
    drill = Drill(site, counts)
    drill.snapshot("save", drill.app)
    kill(*drill.servers)
    wipe(*(server.data / "raft" for server in drill.servers))

    start(*drill.servers)
    wait_for("a leader", partial(writes, drill.servers[0]))
    drill.snapshot("restore", drill.servers[0])
    drill.finish()


def restore_elsewhere(how: str, site: Site, counts: Counts) -> None:
    """The archive goes to a new server. The client agent restarts with its address, or gets a `join`."""
    if how == "acls":
        tokens = {"initial_management": TOKEN, "agent": TOKEN, "config_file_service_registration": TOKEN}
        site.settings = {"acl": {"enabled": True, "default_policy": "deny", "tokens": tokens}}
        site.token = TOKEN

    drill = Drill(site, counts, 1)
    new = drill.new_cluster("new")
    drill.snapshot("save", drill.app)
    drill.snapshot("restore", new)
    stop(*drill.servers)

    if how == "join":
        drill.app.command("join", new.host.address)
    else:
        kill(drill.app)
        drill.list_servers([new])
        start(drill.app)
    drill.finish()


def archive_in_staging(site: Site, counts: Counts) -> None:
    drill = Drill(site, counts)
    staging = drill.new_cluster("staging")
    drill.snapshot("save", drill.app)
    drill.snapshot("restore", staging)

    wait_for("the keys in staging", partial(has_keys, staging))
    staging.ask("DELETE", "/v1/kv/?recurse")
    time.sleep(2 * AFTERMATH)
    drill.finish()


def machines_reverted(site: Site, counts: Counts) -> None:
    """A service that was registered after the images must return."""
    drill = Drill(site, counts)
    kill(*drill.servers)
    for server in drill.servers:
        shutil.copytree(server.data, server.host.folder / ".image")

    start(*drill.servers)
    wait_for("the cluster", drill.works)
    drill.app.put("/v1/agent/service/register", {"Name": "later"})
    wait_for("the later service", lambda: drill.app.get("/v1/catalog/service/later"))

    kill(*drill.servers)
    for server in drill.servers:
        wipe(server.data)
        (server.host.folder / ".image").rename(server.data)

    start(*drill.servers)
    drill.finish()
    drill.count_step_unless(lambda: drill.app.get("/v1/catalog/service/later"), lambda: drill.app.command("reload"))


def server_from_tar(moves: bool, site: Site, counts: Counts) -> None:
    drill = Drill(site, counts, 1)
    [server] = drill.servers
    stop(server)
    server.host.run("tar", ["tar", "cf", ".data.tar", "data"])
    wipe(server.data)
    server.host.run("tar", ["tar", "xf", ".data.tar"])

    if moves:
        drill.move([server], fresh_addresses(1))
        configure(server, node_name="new")
    start(server)
    drill.finish()


def renamed(site: Site, counts: Counts) -> None:
    """First the client agent, then a server, then the datacenter."""
    drill = Drill(site, counts)
    for agent in (drill.app, drill.servers[0]):
        stop(agent)
        configure(agent, node_name=f"new-{agent.host.name}")
        start(agent)
        drill.finish()

    kill(*drill.agents)
    for agent in drill.agents:
        configure(agent, datacenter="new")
    start(*drill.agents)
    drill.finish()


def all_leave(by_signal: bool, site: Site, counts: Counts) -> None:
    """All agents leave in turn, and start again."""
    site.settings = {"leave_on_terminate": by_signal}
    drill = Drill(site, counts)

    for agent in reversed(drill.agents):
        if by_signal:
            stop(agent)
        else:
            agent.command("leave")
            agent.process.wait()

    start(*drill.agents)
    drill.finish()


def restart_in_an_outage(site: Site, counts: Counts) -> None:
    """The client agent restarts while the servers are down."""
    drill = Drill(site, counts)
    kill(*drill.agents)
    start(drill.app)
    wait_for("the client agent", lambda: drill.app.get("/v1/agent/self"))
    counts.add(Count.LOST_REGISTRATIONS, int("web" not in drill.app.get("/v1/agent/services")))

    start(*drill.servers)
    drill.finish()


RUNBOOKS: dict[str, Callable[[Site, Counts], None]] = {
    "power-loss": power_loss,
    "compose": partial(compose_down_and_up, False),
    "compose-with-new-names": partial(compose_down_and_up, True),
    "servers-move": servers_move,
    "three-volumes-wiped": partial(volumes_wiped, 3, "stays"),
    "three-volumes-wiped-and-restart": partial(volumes_wiped, 3, "restarts"),
    "one-volume-wiped": partial(volumes_wiped, 1, "stays"),
    "one-volume-wiped-and-move": partial(volumes_wiped, 1, "moves"),
    "peers-at-every-start": peers_at_every_start,
    "raft-deleted": raft_deleted,
    "restore-and-restart": partial(restore_elsewhere, "restart"),
    "restore-with-acls": partial(restore_elsewhere, "acls"),
    "restore-and-join": partial(restore_elsewhere, "join"),
    "archive-in-staging": archive_in_staging,
    "machines-reverted": machines_reverted,
    "server-from-tar": partial(server_from_tar, False),
    "server-from-tar-elsewhere": partial(server_from_tar, True),
    "renamed": renamed,
    "all-leave": partial(all_leave, False),
    "leave-on-terminate": partial(all_leave, True),
    "restart-in-an-outage": restart_in_an_outage,
}

SCENARIOS = [Scenario(f"runbook-{name}", play, 20, needs=()) for name, play in RUNBOOKS.items()]
