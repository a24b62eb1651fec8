"""No fault of an agent takes a healthy service without an agent out of discovery."""

from collections.abc import Iterator

from history import Dropped, History


def check(history: History) -> Iterator[str]:
    for dropped in history.of(Dropped):
        yield f"the healthy instance {dropped.name} was dropped at {dropped.call}: {dropped.output}"
