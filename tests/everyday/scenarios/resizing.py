"""An operator makes a cluster smaller, or replaces all its servers."""

import time
from collections.abc import Sequence
from functools import partial

from counts import Counts
from drills import Drill, give_peers, kill, names, node_id, start, stop, voters
from rig.agents import Agent
from rig.site import Site
from scenarios.scenario import AFTERMATH, Scenario


def await_removal(drill: Drill, staying: Sequence[Agent], gone: Sequence[Agent]) -> None:
    def force_leave() -> None:
        for server in gone:
            staying[0].command("force-leave", server.host.name)

    drill.count_step_unless(lambda: voters(staying[0]) == names(staying), force_leave)


def scale_down(size: int, staying: int, site: Site, counts: Counts) -> None:
    """The last servers are stopped, as the pods of a StatefulSet are."""
    drill = Drill(site, counts, size)
    stop(*drill.servers[staying:])

    await_removal(drill, drill.servers[:staying], drill.servers[staying:])
    drill.finish()


def remove_peer(site: Site, counts: Counts) -> None:
    """The second of two servers is removed, and stopped a little later."""
    drill = Drill(site, counts, 2)
    stays, goes = drill.leader_first()
    stays.command("operator", "raft", "remove-peer", f"-id={node_id(goes)}")

    time.sleep(AFTERMATH)
    kill(goes)
    drill.finish()


def replace_in_turn(site: Site, counts: Counts) -> None:
    """For each old server, a new one joins, and the old one is stopped."""
    drill = Drill(site, counts)
    for old in list(drill.servers):
        drill.servers.append(site.add_server(f"new-{old.host.name}"))
        drill.await_voters(drill.servers)

        stop(old)
        drill.servers.remove(old)
        site.servers.remove(old)
        await_removal(drill, drill.servers, [old])
    drill.finish()


def replace_at_once(site: Site, counts: Counts) -> None:
    """Three new servers join, and the old three stop together. That leaves no majority, so it takes a `peers.json`."""
    drill = Drill(site, counts)
    old = drill.servers
    drill.servers = [site.add_server(f"new-{server.host.name}") for server in old]
    drill.await_voters(old + drill.servers)
    kill(*old, *drill.servers)

    drill.list_servers(drill.servers)
    give_peers(drill.servers)
    start(*drill.servers)
    drill.finish()


SCENARIOS = [
    Scenario("runbook-five-to-three", partial(scale_down, 5, 3), 35, needs=()),
    Scenario("runbook-three-to-two", partial(scale_down, 3, 2), 35, needs=()),
    Scenario("runbook-remove-peer", remove_peer, 20, needs=()),
    Scenario("runbook-replace-in-turn", replace_in_turn, 100, needs=()),
    Scenario("runbook-replace-at-once", replace_at_once, 35, needs=()),
]
