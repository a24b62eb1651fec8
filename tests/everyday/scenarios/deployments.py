"""The instances of a service restart or reload in turn. No regular run falls into a restart: Consul's best case."""

import signal
import time
from functools import partial

from callers import Caller, wait_until_listed
from counts import Count, Counts
from instances import SHORT_RESTART_MAX, Gunicorn, Haproxy, Instance, Nginx, start_nginx
from locks import InstanceLock
from rhythm import Rhythm, align
from rig.site import Site
from rig.waiting import now
from scenarios.scenario import AFTERMATH, Scenario
from timeline import Timeline
from watches import Watch

INTERVAL = 10
# The time that a restart may need beyond its plan, on a busy machine.
OVERRUN = 3
# Curule ends a session when a port has been closed for 5 s. A restart of 3 s must stay below that to be judged.
STRETCH_MAX = 1.5
RELOADS = 3


def restart_between_runs(instance: Instance, seconds: float, rhythm: Rhythm) -> bool:
    """Returns whether it went as planned. Otherwise the instance is not judged."""
    next_run = rhythm.wait_for_gap(seconds + OVERRUN)
    took = instance.restart(seconds)

    is_stretched = took > (SHORT_RESTART_MAX if seconds < SHORT_RESTART_MAX else seconds + STRETCH_MAX)
    is_as_planned = now() < next_run and not is_stretched
    if not is_as_planned:
        instance.timeline.excuse(instance.endpoint)

    time.sleep(2)
    return is_as_planned


def rolling_restart(site: Site, counts: Counts, seconds: float, is_guarded: bool) -> None:
    """A guarded instance needs three successes to pass, and holds a lock."""
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    thresholds = {"SuccessBeforePassing": 3} if is_guarded else {}
    # A busy machine may stretch some short restarts, so there are more of them.
    instances = start_nginx(app, 6 if seconds < SHORT_RESTART_MAX else 4, timeline, INTERVAL, **thresholds)
    wait_until_listed(other, instances)

    locks = {instance: InstanceLock(instance) for instance in instances if is_guarded}
    watch = Watch(other)
    rhythm = align(instances, INTERVAL)
    caller = Caller(other, timeline)

    judged = [instance for instance in instances if restart_between_runs(instance, seconds, rhythm)]
    time.sleep(INTERVAL)

    caller.finish(counts)
    counts.judged("restarts", len(judged), 2)
    if is_guarded:
        counts.add(Count.LOST_LOCKS, sum(locks[instance].is_lost() for instance in judged))

    # An instance that is away for a second or more may leave the list and return. That is news for a handler.
    outages = len(instances) - len(judged) if seconds < SHORT_RESTART_MAX else len(instances)
    counts.add(Count.HANDLER_RUNS, max(0, watch.runs() - 2 * outages))
    if outages:
        counts.notes.append(f"the handler ran {watch.runs()} times; two runs are free for each of {outages} outages")


def restart_with_deregistration(site: Site, counts: Counts) -> None:
    """Three regular runs take longer than the deregistration timeout, and the 30 s that an agent may add to it."""
    interval = 35
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    instances = start_nginx(app, 3, timeline, interval, SuccessBeforePassing=3, DeregisterCriticalServiceAfter="1m")
    wait_until_listed(other, instances)

    rhythm = align(instances, interval)
    caller = Caller(other, timeline)

    plan = zip(instances, (0.2, 1, 3), strict=True)
    judged = [instance for instance, seconds in plan if restart_between_runs(instance, seconds, rhythm)]
    time.sleep(90)

    caller.finish(counts)
    counts.add(Count.LOST_REGISTRATIONS, sum(not instance.is_registered() for instance in judged))
    counts.judged("restarts", len(judged), 2)


def graceful_reloads(site: Site, counts: Counts) -> None:
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    signals = {
        Nginx(app, 8001, timeline): signal.SIGHUP,
        Haproxy(app, 8002, timeline): signal.SIGUSR2,
        Gunicorn(app, 8003, timeline): signal.SIGHUP,
    }
    for instance in signals:
        instance.start()
        instance.register(INTERVAL)
    wait_until_listed(other, signals)

    locks = [InstanceLock(instance) for instance in signals]
    watch = Watch(other)
    rhythm = align(list(signals), INTERVAL)
    caller = Caller(other, timeline)

    for instance, number in [*signals.items()] * RELOADS:
        rhythm.wait_for_gap(OVERRUN)
        instance.process.signal(number)
        time.sleep(2)
        instance.wait_until_healthy()
    time.sleep(AFTERMATH)

    caller.finish(counts)
    counts.add(Count.HANDLER_RUNS, watch.runs())
    counts.add(Count.LOST_LOCKS, sum(lock.is_lost() for lock in locks))


SCENARIOS = [
    *(
        Scenario(f"restart-{seconds}s-{kind}", partial(rolling_restart, seconds=seconds, is_guarded=is_guarded), took)
        for seconds, took in ((0.2, 45), (1, 50), (3, 65))
        for kind, is_guarded in (("plain", False), ("guarded", True))
    ),
    Scenario("restart-with-deregistration", restart_with_deregistration, 145),
    Scenario("graceful-reloads", graceful_reloads, 55, needs=("nginx", "haproxy")),
]
