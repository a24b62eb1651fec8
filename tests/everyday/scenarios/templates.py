"""Three nginx restart whenever the list of their own healthy peers changes, as with consul-template."""

import time
from dataclasses import dataclass

from callers import Follower, count_seconds, wait_until_listed
from counts import Count, Counts
from instances import SHORT_RESTART_MAX, Nginx, start_nginx
from rhythm import Rhythm, align
from rig.site import Site
from rig.waiting import Repeating, happens, now, wait_for
from scenarios.scenario import Scenario
from timeline import Timeline
from watches import Watch

INTERVAL = 30
ROUNDS = 2
ROUNDS_MAX = 6
ROUND_SECONDS = 8
# A program restarts when the list changes, when its peers stop, and when they return.
# The agent reports a crash within 1.3 s, so it also reports a peer's restart of 3 s.
RESTARTS_FOR_A_CHANGE = 3
# How long a restarted program waits for its check. It must stay below 2 s, so that the next restart counts as flapping.
CHECK_WAIT = 1.5


class Peer:
    """An instance with its own watch."""

    def __init__(self, instance: Nginx, restart_seconds: float) -> None:
        self.watch = Watch(instance.agent, f"watch-{instance.port}")
        # How long each restart has taken.
        self.restarts: list[float] = []
        self._instance = instance
        self._restart_seconds = restart_seconds
        self._configured = self.watch.latest()
        self.supervisor = Repeating(self._restart_on_change, 0.1)

    def _restart_on_change(self) -> None:
        latest = self.watch.latest()
        if latest != self._configured:
            self._configured = latest
            self.restarts.append(self._instance.restart(self._restart_seconds))

            # The agent polls ports. If the program restarted again at once, the agent could miss its open port.
            happens(self._instance.is_passing, CHECK_WAIT, pause=0.03)


@dataclass
class Group:
    peers: list[Peer]
    # A further instance. It has no check and no watch, so it changes the list exactly when the test says so.
    further: Nginx
    rhythm: Rhythm
    timeline: Timeline
    follower: Follower

    @staticmethod
    def start(site: Site, restart_seconds: list[float]) -> Group:
        app = site.client("app")
        timeline = Timeline()
        instances = start_nginx(app, len(restart_seconds), timeline, INTERVAL)
        wait_until_listed(app, instances)

        further = Nginx(app, 8100, timeline)
        further.start()
        timeline.excuse(further.endpoint)

        peers = [Peer(instance, seconds) for instance, seconds in zip(instances, restart_seconds, strict=True)]
        rhythm = align(instances, INTERVAL)
        return Group(peers, further, rhythm, timeline, Follower(app, timeline))

    def change_list(self) -> None:
        if self.further.is_registered():
            self.further.deregister()
        else:
            definition = {"Name": "web", "ID": self.further.id, "Port": self.further.port}
            self.further.agent.put("/v1/agent/service/register", definition)

    def handler_runs(self) -> int:
        return sum(peer.watch.runs() for peer in self.peers)

    def restarts(self) -> int:
        return sum(len(peer.restarts) for peer in self.peers)

    def stretched_restarts(self) -> int:
        return sum(took > SHORT_RESTART_MAX for peer in self.peers for took in peer.restarts)

    def stays_calm(self) -> bool:
        before = self.handler_runs()
        time.sleep(INTERVAL + 5)
        return self.handler_runs() == before

    def finish(self, counts: Counts) -> None:
        self.follower.stop()
        for peer in self.peers:
            peer.supervisor.stop()

        counts.judged("restarts", self.restarts(), len(self.peers))
        counts.notes.append(f"{self.restarts()} restarts and {self.handler_runs()} runs of the handlers in all")


def quick_restarts(site: Site, counts: Counts) -> None:
    """A round is not judged if a busy machine has stretched one of its restarts. That may rightly cause more."""
    group = Group.start(site, [0.2, 0.2, 0.2])

    judged = 0
    for _ in range(ROUNDS_MAX):
        group.rhythm.wait_for_gap(ROUND_SECONDS)
        began = now()
        runs = group.handler_runs()
        stretched = group.stretched_restarts()

        group.change_list()
        time.sleep(ROUND_SECONDS)
        if group.stretched_restarts() > stretched:
            wait_for("the restarts to end", group.stays_calm)
            continue

        counts.add(Count.HANDLER_RUNS, group.handler_runs() - runs)
        count_seconds(group.timeline, counts, since=began)
        judged += 1
        if judged == ROUNDS:
            break

    group.finish(counts)
    counts.judged("changes", judged, ROUNDS)


def slow_restarts(site: Site, counts: Counts) -> None:
    """Curule notices a restart of 3 s, so the first restarts cause more. They must die out within a minute."""
    # The first that is back finds the others missing. With equal times, that would depend on chance.
    group = Group.start(site, [2.5, 3, 3.5])

    group.rhythm.wait_for_gap(INTERVAL - 10)
    group.change_list()
    time.sleep(60)

    began = now()
    before = group.handler_runs()
    time.sleep(INTERVAL + 5)

    counts.add(Count.SURPLUS_RESTARTS, sum(max(len(peer.restarts) - RESTARTS_FOR_A_CHANGE, 0) for peer in group.peers))
    counts.add(Count.LATE_HANDLER_RUNS, group.handler_runs() - before)
    count_seconds(group.timeline, counts, since=began)
    group.finish(counts)


SCENARIOS = [
    Scenario("restart-on-change-0.2s", quick_restarts, 65),
    Scenario("restart-on-change-3s", slow_restarts, 135),
]
