"""What the instances of a service really did, beside what discovery has listed."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from itertools import pairwise

from rig.waiting import now


class State(Enum):
    HEALTHY = auto()
    DEAD = auto()
    # It starts or stops, which takes longer on a busy machine. Any answer is right meanwhile.
    CHANGING = auto()


@dataclass
class Seconds:
    """For how long the list lacked a healthy instance, had a dead one, and could have been wrong."""

    missing: float = 0.0
    dead: float = 0.0
    judged: float = 0.0


class Timeline:
    """An instance is named by its endpoint, `address:port`. One that was never marked counts as dead."""

    def __init__(self, clock: Callable[[], float] = now) -> None:
        self._clock = clock
        self._marks: list[tuple[float, str, State]] = []
        self._lists: list[tuple[float, frozenset[str]]] = []
        self._excused: set[str] = set()

    def mark(self, endpoint: str, state: State) -> None:
        self._marks.append((self._clock(), endpoint, state))

    def excuse(self, endpoint: str) -> None:
        self._excused.add(endpoint)

    def note_list(self, endpoints: Iterable[str]) -> None:
        listed = frozenset(endpoints)
        if not self._lists or listed != self.listed():
            self._lists.append((self._clock(), listed))

    def listed(self) -> frozenset[str]:
        return self._lists[-1][1] if self._lists else frozenset()

    def measure(self, since: float = 0) -> Seconds:
        """Until now. Nothing counts before the first list."""
        moments = {at for at, _, _ in self._marks} | {at for at, _ in self._lists} | {since, self._clock()}

        seconds = Seconds()
        for start, end in pairwise(sorted(moments)):
            lists = [listed - self._excused for at, listed in self._lists if at <= start]
            if not lists or start < since:
                continue

            states = {name: state for at, name, state in self._marks if at <= start and name not in self._excused}
            if any(state is State.HEALTHY and name not in lists[-1] for name, state in states.items()):
                seconds.missing += end - start
            if any(states.get(name, State.DEAD) is State.DEAD for name in lists[-1]):
                seconds.dead += end - start
            if any(state is not State.CHANGING for state in states.values()):
                seconds.judged += end - start
        return seconds
