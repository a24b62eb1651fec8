"""Applications register again, move, and share the ID of a check."""

import time

from callers import Caller, Follower, wait_until_listed
from counts import Count, Counts
from instances import Flask, Nginx, start_nginx
from locks import InstanceLock
from rig.site import Site
from rig.waiting import happens, wait_for
from scenarios.scenario import AFTERMATH, Scenario
from timeline import State, Timeline
from watches import Watch

WARM_UP = 40


def supervised_restart(site: Site, counts: Counts) -> None:
    """A crashed program returns shortly before its deregistration timeout, and needs long to warm up."""
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instance = Flask(app, 8001, timeline, "--interval=1s", "--deregister=1m")
    instance.start()
    wait_until_listed(other, [instance])

    instance.options.append(f"--warm-up={WARM_UP}")
    instance.prepare()
    follower = Follower(other, timeline)

    instance.kill()
    time.sleep(53)

    instance.process = instance.launch()
    time.sleep(WARM_UP - 1)
    instance.mark(State.CHANGING)
    instance.wait_until_healthy()
    time.sleep(2 * AFTERMATH)

    follower.finish(counts)
    counts.add(Count.LOST_REGISTRATIONS, int(not instance.is_registered()))


def register_again(site: Site, counts: Counts) -> None:
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instance = Flask(app, 8001, timeline, "--again=30")
    instance.start()
    wait_until_listed(other, [instance])

    lock = InstanceLock(instance)
    watch = Watch(other)
    caller = Caller(other, timeline)

    def registrations() -> int:
        return instance.process.output().count("registered")

    before = registrations()
    happens(lambda: registrations() >= before + 2, 90, pause=1)
    time.sleep(AFTERMATH)

    caller.finish(counts)
    counts.add(Count.HANDLER_RUNS, watch.runs())
    counts.add(Count.LOST_LOCKS, int(lock.is_lost()))
    counts.judged("registrations", registrations() - before, 2)


def move_to_another_port(site: Site, counts: Counts) -> None:
    """Each instance registers its new port 8 s before it listens there.

    Consul's first run at the new port has a random time. With four instances, one of them is nearly always late.
    """
    interval = 30
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instances = start_nginx(app, 4, timeline, interval)
    wait_until_listed(other, instances)
    follower = Follower(other, timeline)

    for instance in instances:
        instance.kill()
        instance.port += 100
        instance.register(interval)
    time.sleep(8)

    for instance in instances:
        instance.start()
    wait_for("the new ports", lambda: timeline.listed() == {instance.endpoint for instance in instances})
    time.sleep(AFTERMATH)

    follower.finish(counts)


def shared_check_id(site: Site, counts: Counts) -> None:
    """Twins name their checks alike. The one that has registered first crashes."""
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    twins = [Nginx(app, port, timeline) for port in (8001, 8002)]
    for twin in twins:
        twin.start()
        twin.register(2, CheckID="web-health")
    wait_until_listed(other, twins)
    caller = Caller(other, timeline)

    twins[0].kill()
    time.sleep(15)

    caller.finish(counts)
    counts.add(Count.LOST_REGISTRATIONS, int(not twins[1].is_registered()))


SCENARIOS = [
    Scenario("supervised-restart", supervised_restart, 110, needs=()),
    Scenario("register-again", register_again, 70, needs=()),
    Scenario("move-to-another-port", move_to_another_port, 25),
    Scenario("shared-check-id", shared_check_id, 25),
]
