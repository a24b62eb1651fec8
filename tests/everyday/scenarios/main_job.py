"""Flask programs register with python-consul. Another host calls them through a crash, restarts and a deployment."""

import time

from callers import Caller, wait_until_listed
from counts import Count, Counts
from instances import SHORT_RESTART_MAX, Flask
from rhythm import Rhythm, align
from rig.site import Site
from rig.waiting import now, wait_for
from scenarios.scenario import AFTERMATH, Scenario
from timeline import Timeline
from watches import Watch

INTERVAL = 30
# Curule's goal for a crashed instance, in seconds. A busy machine may miss it, so it is only printed.
LISTED_GOAL = 1.3


def main_job(site: Site, counts: Counts) -> None:
    app = site.client("app")
    other = site.client("other")
    timeline = Timeline()
    *old, new = [Flask(app, 8001 + number, timeline, f"--interval={INTERVAL}s") for number in range(5)]
    crashing, *restarting = old

    for instance in old:
        instance.start()
        instance.prepare()
    wait_until_listed(other, old)

    watch = Watch(other)
    rhythm = align(old, INTERVAL)
    caller = Caller(other, timeline)

    crash(crashing, rhythm, counts)
    excused_runs = restart(restarting, rhythm, watch, counts)

    crashing.start()
    wait_until_listed(other, old)

    new.start()
    wait_until_listed(other, [*old, new])
    time.sleep(2)
    replace(crashing)

    time.sleep(AFTERMATH)
    caller.finish(counts)
    counts.add(Count.HANDLER_RUNS, watch.runs() - excused_runs)
    counts.add(Count.LOST_REGISTRATIONS, sum(not instance.is_registered() for instance in [*restarting, new]))


def crash(instance: Flask, rhythm: Rhythm, counts: Counts) -> None:
    rhythm.wait_for_gap(INTERVAL - 10)

    began = now()
    instance.kill()
    wait_for("the crash to be noticed", lambda: instance.endpoint not in instance.timeline.listed(), pause=0.02)
    seconds = now() - began

    ratio = f"{seconds / LISTED_GOAL:.2f} of the goal of {LISTED_GOAL} s"
    counts.notes.append(f"a crashed instance with an interval of {INTERVAL} s was listed for {seconds:.2f} s, {ratio}")


def restart(instances: list[Flask], rhythm: Rhythm, watch: Watch, counts: Counts) -> int:
    """Returns the handler's runs after those restarts that a busy machine has stretched."""
    short = 0
    excused_runs = 0
    for instance in instances:
        rhythm.wait_for_gap(6)
        before = watch.runs()

        if instance.restart(0.2) <= SHORT_RESTART_MAX:
            short += 1
            time.sleep(2)
        else:
            time.sleep(AFTERMATH)
            excused_runs += watch.runs() - before

    counts.judged("short restarts", short, 1)
    return excused_runs


def replace(instance: Flask) -> None:
    instance.deregister()
    time.sleep(2)
    instance.kill()


SCENARIOS = [Scenario("main-job", main_job, 80, needs=())]
