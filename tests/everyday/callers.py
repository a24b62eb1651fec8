"""Applications that find the service `web` and call it."""

import time
from collections.abc import Callable, Iterable
from typing import Any

import consul

from counts import Count, Counts
from instances import Instance
from rig.agents import Agent
from rig.waiting import Repeating, now, wait_for
from timeline import Timeline

PAUSE = 0.25
REQUESTS_MIN = 10
JUDGED_SECONDS_MIN = 5
LOOKUP_ERRORS = (consul.ConsulException, OSError)


def endpoints(entries: Any) -> list[str]:
    """The instances in an answer of `/v1/health/service`."""
    return [f"{one['Service']['Address'] or one['Node']['Address']}:{one['Service']['Port']}" for one in entries]


def listed_at(agent: Agent) -> set[str]:
    return set(endpoints(agent.get("/v1/health/service/web?passing")))


def wait_until_listed(agent: Agent, instances: Iterable[Instance]) -> None:
    wanted = {instance.endpoint for instance in instances}
    wait_for("the instances to pass", lambda: listed_at(agent) == wanted)


def count_seconds(timeline: Timeline, counts: Counts, since: float = 0) -> None:
    seconds = timeline.measure(since)
    counts.add(Count.MISSING, seconds.missing)
    counts.add(Count.DEAD, seconds.dead)
    counts.judged("seconds", int(seconds.judged), JUDGED_SECONDS_MIN)


class Requests:
    """Repeats a request, which returns whether it has succeeded."""

    def __init__(self, request: Callable[[], bool]) -> None:
        self._outcomes: list[bool] = []
        self._repeating = Repeating(lambda: self._outcomes.append(request()), PAUSE)

    def finish(self, counts: Counts) -> None:
        wait_for("enough requests", lambda: len(self._outcomes) >= REQUESTS_MIN)
        self._repeating.stop()

        counts.add(Count.FAILED_REQUESTS, self._outcomes.count(False))
        counts.judged("requests", len(self._outcomes), REQUESTS_MIN)


class Follower:
    """Follows the passing instances with blocking queries. After an error it keeps its list."""

    def __init__(self, agent: Agent, timeline: Timeline) -> None:
        self._host = agent.host
        self._timeline = timeline
        self._client = consul.Consul()
        self._index = None

        self._follow()
        self._repeating = Repeating(self._follow, 0.01)

    def finish(self, counts: Counts) -> None:
        count_seconds(self._timeline, counts)
        self.stop()

    def stop(self) -> None:
        self._repeating.stop()

    def _follow(self) -> None:
        try:
            with self._host.network():
                self._index, entries = self._client.health.service("web", passing=True, index=self._index, wait="2s")
        except LOOKUP_ERRORS:
            time.sleep(PAUSE)
            return
        self._timeline.note_list(endpoints(entries))


class Caller:
    """Looks the service up with python-consul for each request, and tries the instances until one answers."""

    def __init__(self, agent: Agent, timeline: Timeline) -> None:
        self._host = agent.host
        self._client = consul.Consul()
        self._longest = 0.0
        self._follower = Follower(agent, timeline)
        self._requests = Requests(self._request)

    def finish(self, counts: Counts) -> None:
        self._follower.finish(counts)
        self._requests.finish(counts)
        counts.add(Count.LONGEST_LOOKUP, self._longest)

    def _request(self) -> bool:
        began = now()
        try:
            with self._host.network():
                _, entries = self._client.health.service("web", passing=True)
        except LOOKUP_ERRORS as error:
            print(f"a lookup has failed: {error!r}")
            return False
        finally:
            self._longest = max(self._longest, now() - began)

        return any(self._host.gets_answer(endpoint) for endpoint in endpoints(entries))
