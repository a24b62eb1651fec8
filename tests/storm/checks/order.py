"""Finds numbers that go down over time."""

from collections.abc import Callable, Iterator, Sequence

from history import Event, Read


def with_highest_before[E: Event](events: Sequence[E], number: Callable[[E], int]) -> Iterator[tuple[E, E]]:
    """Each event, after the one with the highest number of those that had ended when it began."""
    ended = sorted(events, key=lambda event: event.call.end, reverse=True)
    highest: E | None = None
    for event in sorted(events, key=lambda event: event.call.start):
        while ended and ended[-1].call.end < event.call.start:
            earlier = ended.pop()
            if highest is None or number(earlier) >= number(highest):
                highest = earlier
        if highest is not None:
            yield highest, event


def highest_index(reads: Sequence[Read], before: float) -> int:
    """0 if no read had ended by then."""
    return max((read.index for read in reads if read.call.end < before), default=0)
