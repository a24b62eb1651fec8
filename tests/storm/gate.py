"""Lets a fault keep the load away from some agents."""

import random
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from api import Api


class Closed(Exception):
    """The run is over."""


class Gate:
    def __init__(self, agents: Sequence[Api]) -> None:
        self._all = self._admitted = list(agents)
        self._running: list[Api] = []
        self._changed = threading.Condition()
        self._is_closed = False

    @contextmanager
    def enter(self, rng: random.Random, among: Sequence[Api] = ()) -> Iterator[Api]:
        """Chooses an agent for one request. Waits until there is one."""

        def choices() -> list[Api]:
            return [agent for agent in self._admitted if not among or agent in among]

        with self._changed:
            self._changed.wait_for(lambda: self._is_closed or choices())
            if self._is_closed:
                raise Closed
            agent = rng.choice(choices())
            self._running.append(agent)
        try:
            yield agent
        finally:
            with self._changed:
                self._running.remove(agent)
                self._changed.notify_all()

    def admit_only(self, agents: Sequence[Api]) -> None:
        """Returns when the requests at all other agents have ended. Each has a timeout."""
        with self._changed:
            self._admitted = list(agents)
            self._changed.notify_all()
            self._changed.wait_for(lambda: set(self._running) <= set(agents))

    def admit_all(self) -> None:
        self.admit_only(self._all)

    def replace_all(self, agents: Sequence[Api]) -> None:
        self._all = list(agents)
        self.admit_all()

    @property
    def is_closed(self) -> bool:
        return self._is_closed

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()
