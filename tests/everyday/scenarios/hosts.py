"""Hosts with a client agent come and go, get an update, and get a further service."""

import json
import shutil
import time

from callers import Caller, wait_until_listed
from counts import Count, Counts
from instances import Nginx, start_nginx
from locks import InstanceLock, JobLock
from rig.site import Site
from rig.waiting import happens, wait_for
from scenarios.scenario import AFTERMATH, Scenario
from timeline import State, Timeline
from watches import Watch

INTERVAL = 2
GENERATIONS = 3


def autoscaling(site: Site, counts: Counts) -> None:
    """Each new host has the name of the last one, with another address and an empty disk."""
    other = site.client("other")
    timeline = Timeline()
    wait_until_listed(other, start_nginx(other, 1, timeline, INTERVAL))
    caller = Caller(other, timeline)

    for _ in range(GENERATIONS):
        agent = site.client("scaled")
        [instance] = start_nginx(agent, 1, timeline, INTERVAL)
        is_found = happens(lambda: instance.endpoint in timeline.listed(), 60)
        counts.add(Count.LOST_REGISTRATIONS, int(not is_found))
        time.sleep(AFTERMATH)

        instance.mark(State.CHANGING)
        agent.process.stop()
        instance.kill()
        time.sleep(AFTERMATH)
        counts.judged("hosts", 1, 1)

    caller.finish(counts)


def update_under_lock(site: Site, counts: Counts) -> None:
    """A package manager replaces the binary, and later restarts the agent. A client agent leaves on SIGTERM."""
    packaged = site.binary
    site.start_servers(1)
    other = site.client("other")

    site.binary = site.home / "installed"
    shutil.copy(packaged, site.binary)
    app = site.client("app")

    timeline = Timeline()
    [instance] = start_nginx(app, 1, timeline, INTERVAL)
    wait_until_listed(other, [instance, *start_nginx(other, 1, timeline, INTERVAL)])
    lock = JobLock(app)
    caller = Caller(other, timeline)

    shutil.copy(packaged, site.home / "unpacked")
    (site.home / "unpacked").replace(site.binary)
    time.sleep(2 * AFTERMATH)
    counts.add(Count.LOST_LOCKS, int(lock.is_lost()))

    instance.mark(State.CHANGING)
    app.process.stop()
    app.start()
    wait_for("the agent to answer", lambda: app.get("/v1/agent/members"))
    instance.mark(State.HEALTHY)
    time.sleep(3 * AFTERMATH)

    caller.finish(counts)
    counts.add(Count.LOST_REGISTRATIONS, int(not instance.is_registered()))
    counts.notes.append(f"the restart of the agent has {'ended' if lock.is_lost() else 'not ended'} the lock")
    site.binary.unlink()


def add_a_service(site: Site, counts: Counts) -> None:
    """An operator adds a definition and reloads the agent. The service that is already there must not notice."""
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instance = Nginx(app, 8001, timeline)
    instance.start()

    def define(name: str, service_id: str) -> None:
        check = {"http": f"http://{instance.endpoint}/health", "interval": f"{INTERVAL}s"}
        service = {"name": name, "id": service_id, "port": instance.port, "check": check}
        app.host.write(f"etc/{name}.json", json.dumps({"service": service}))
        app.command("reload")

    define("web", instance.id)
    wait_until_listed(other, [instance])
    locks: list[InstanceLock | JobLock] = [InstanceLock(instance), JobLock(app)]
    watch = Watch(other)
    caller = Caller(other, timeline)

    for name in ("admin", "metrics", "search"):
        define(name, name)
        is_found = happens(lambda: other.get(f"/v1/health/service/{name}?passing"), 30)
        counts.add(Count.LOST_REGISTRATIONS, int(not is_found))
        time.sleep(2)
    time.sleep(AFTERMATH)

    caller.finish(counts)
    counts.add(Count.HANDLER_RUNS, watch.runs())
    counts.add(Count.LOST_LOCKS, sum(lock.is_lost() for lock in locks))


SCENARIOS = [
    Scenario("autoscaling", autoscaling, 60),
    Scenario("update-under-lock", update_under_lock, 35),
    Scenario("add-a-service", add_a_service, 20),
]
