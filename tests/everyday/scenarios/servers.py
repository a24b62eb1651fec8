"""An operator restarts and replaces servers. The only server of a home is off for two weeks."""

import json
import time
from collections.abc import Callable
from functools import partial

from callers import Caller, wait_until_listed
from counts import Count, Counts
from instances import start_nginx
from locks import InstanceLock, JobLock
from rig.agents import Agent
from rig.site import Site
from rig.waiting import happens, wait_for
from scenarios.scenario import AFTERMATH, Scenario
from timeline import Timeline
from watches import Watch

INTERVAL = 2
TWO_WEEKS = 14 * 24 * 3600


def has_healthy_voters(agent: Agent, servers: list[Agent]) -> bool:
    health = agent.get("/v1/operator/autopilot/health")
    voters = {one["Name"] for one in health["Servers"] if one["Healthy"] and one["Voter"]}
    return bool(health["Healthy"]) and voters == {server.host.name for server in servers}


def leader_last(site: Site) -> list[Agent]:
    leader = site.servers[0].get("/v1/status/leader")
    return sorted(site.servers, key=lambda server: leader == f"{server.host.address}:8300")


def during(operation: Callable[[Site, Agent, Counts], None], site: Site, counts: Counts) -> None:
    """Counts what the applications at two client agents notice of an operation on three servers."""
    site.start_servers(3)
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instances = start_nginx(app, 2, timeline, INTERVAL)
    wait_until_listed(other, instances)
    wait_for("three voters", partial(has_healthy_voters, app, site.servers))

    locks: list[InstanceLock | JobLock] = [InstanceLock(instances[0]), JobLock(app)]
    watch = Watch(other)
    caller = Caller(other, timeline)

    operation(site, app, counts)
    time.sleep(2 * AFTERMATH)

    caller.finish(counts)
    counts.add(Count.HANDLER_RUNS, watch.runs())
    counts.add(Count.LOST_LOCKS, sum(lock.is_lost() for lock in locks))


def restart_in_turn(site: Site, app: Agent, counts: Counts) -> None:
    for server in leader_last(site):
        server.process.stop()
        server.start()
        server.wait_until_joined()

        # Autopilot needs a moment to notice that the server was away.
        time.sleep(AFTERMATH)
        wait_for("three voters", partial(has_healthy_voters, app, site.servers))
        counts.judged("restarts", 1, 1)


def replace_leader(site: Site, app: Agent, counts: Counts) -> None:
    """A new server joins, and the leader leaves. If it stays a voter, the operator must remove it."""
    site.add_server("server-4")
    wait_for("four voters", partial(has_healthy_voters, app, site.servers))

    old = leader_last(site)[-1]
    site.servers.remove(old)
    old.command("leave")
    old.process.wait()

    is_gone = happens(partial(has_healthy_voters, app, site.servers), 60)
    if not is_gone:
        app.command("force-leave", "-prune", old.host.name)
        wait_for("three voters", partial(has_healthy_voters, app, site.servers))
    counts.add(Count.OPERATOR_STEPS, int(not is_gone))


def off_for_two_weeks(site: Site, counts: Counts) -> None:
    """Go's clock cannot be faked. So the test ages the file in which both products note when the server last ran."""
    app = site.client("app")
    [server] = site.servers
    timeline = Timeline()
    [instance] = start_nginx(app, 1, timeline, INTERVAL)
    wait_until_listed(app, [instance])

    last_run = server.data / "server_metadata.json"
    wait_for("the server to note the time", last_run.exists)
    app.process.stop()
    wait_for("the client agent to leave", lambda: not server.get("/v1/catalog/service/web"))
    server.process.stop()

    noted = json.loads(last_run.read_text())
    noted["last_seen_unix"] -= TWO_WEEKS
    last_run.write_text(json.dumps(noted))

    server.start()
    wait_for("the server to start or to end", lambda: server.process.has_ended() or server.get("/v1/status/leader"))
    has_refused = server.process.has_ended()
    if has_refused:
        server.process.wait()
        last_run.unlink()
        server.start()
    counts.add(Count.OPERATOR_STEPS, int(has_refused))

    server.wait_until_joined()
    app.start()
    is_found = happens(lambda: app.get("/v1/health/service/web?passing"), 60)
    counts.add(Count.LOST_REGISTRATIONS, int(not is_found))

    caller = Caller(app, timeline)
    time.sleep(2 * AFTERMATH)
    caller.finish(counts)


SCENARIOS = [
    Scenario("restart-servers", partial(during, restart_in_turn), 60),
    Scenario("replace-a-server", partial(during, replace_leader), 50),
    Scenario("off-for-two-weeks", off_for_two_weeks, 25),
]
