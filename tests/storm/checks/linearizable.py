"""Each register behaves as if every request took effect at one moment between its start and its end.

The search goes through the history in the order of time, and keeps all states that the register can be in.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass

from checks.restores import resets
from checks.rule import Rule, Unjudged, Verdict
from history import History, Read, Write

STATES_MAX = 50_000

READS = Rule("reads", 20)
SWAPS = Rule("check-and-set writes", 5)
RULES = (READS, SWAPS)


class Undecided(Exception):
    """Too many requests overlap."""


@dataclass(frozen=True, eq=False)
class Operation:
    """It needs the value `expects`, and leaves `sets`. If `end` is infinite, it need not happen."""

    start: float
    end: float
    expects: str | None
    sets: str | None
    title: str


# The value, and those of the running operations that have taken effect.
State = tuple[str, frozenset[Operation]]


def operations(history: History, key: str) -> list[Operation]:
    found: list[Operation] = []
    first_seen: dict[str, float] = {}
    for read in history.of(Read):
        if read.key == key:
            first_seen[read.value] = min(read.call.end, first_seen.get(read.value, math.inf))
            if not read.is_stale:
                title = f"the read {read.call} of {read.value!r}"
                found.append(Operation(read.call.start, read.call.end, read.value, None, title))
    for reset in resets(history):
        value, saved = reset.restore.values[key], reset.restore.saved
        first_seen[value] = min(saved.end, first_seen.get(value, math.inf))
        found.append(Operation(saved.start, saved.end, value, None, f"the archive {saved} with {value!r}"))
        found.append(Operation(reset.start, reset.end, None, value, f"the restore {reset.restore.call} of {value!r}"))
    for write in history.of(Write):
        call = write.call
        # A write with an unknown outcome only matters if its value was seen, and then it has happened before that.
        if write.key == key and (call.outcome == "ok" or (call.outcome == "unknown" and write.value in first_seen)):
            end = call.end if call.outcome == "ok" else max(call.start, first_seen[write.value])
            found.append(Operation(call.start, end, write.expects, write.value, f"the write {call} of {write.value!r}"))
    return found


def _reachable(states: set[State], running: set[Operation]) -> set[State]:
    """The states after any number of running operations. A read is done as soon as it can be."""
    reached: set[State] = set()
    waiting = list(states)
    while waiting:
        value, done = waiting.pop()
        done = done.union(read for read in running if read.sets is None and read.expects == value)
        if (value, done) in reached:
            continue
        reached.add((value, done))
        if len(reached) > STATES_MAX:
            raise Undecided
        for write in running - done:
            if write.sets is not None and write.expects in (None, value):
                waiting.append((write.sets, done | {write}))
    return reached


def first_impossible(all_operations: list[Operation]) -> Verdict | None:
    moments = [(operation.start, False, operation) for operation in all_operations]
    moments += [(operation.end, True, operation) for operation in all_operations if operation.end < math.inf]
    states: set[State] = {("", frozenset())}
    running: set[Operation] = set()
    for _, is_end, operation in sorted(moments, key=lambda moment: moment[:2]):
        if not is_end:
            running.add(operation)
            continue
        reached = _reachable(states, running)
        running.remove(operation)
        states = {(value, done - {operation}) for value, done in reached if operation in done}
        if not states:
            values = sorted({value for value, _ in reached})
            return Verdict(_rule_of(operation), f"{operation.title} fits no order; the value can only be {values}")
    return None


def _rule_of(operation: Operation) -> Rule:
    return READS if operation.sets is None else SWAPS


def judge(history: History) -> Iterator[Verdict | Unjudged]:
    for key in sorted({read.key for read in history.of(Read)} | {write.key for write in history.of(Write)}):
        of_key = operations(history, key)
        try:
            impossible = first_impossible(of_key)
        except Undecided:
            yield Unjudged(f"too many requests overlap to decide whether {key} is linearizable")
            continue

        if impossible:
            yield Verdict(impossible.rule, f"{key} is not linearizable: {impossible.violation}")
        else:
            # Count only the requests whose result depends on a written value.
            # Plain writes and reads of a missing key would also pass if the server stored nothing.
            yield from (Verdict(_rule_of(operation)) for operation in of_key if operation.expects)
