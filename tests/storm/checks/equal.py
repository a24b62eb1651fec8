"""Servers that show a table at the same index show the same rows."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import Dump, History

# More load adds no cases. One recovery compares seven views on at least three servers, which gives 14.
COPIES = Rule("copies of a table", 6)
RULES = (COPIES,)


def judge(history: History) -> Iterator[Verdict]:
    first: dict[tuple[str, int], Dump] = {}
    for dump in history.of(Dump):
        other = first.setdefault((dump.table, dump.index), dump)
        if other.digest != dump.digest:
            table = f"/v1/{dump.table} at index {dump.index}"
            yield Verdict(COPIES, f"{table} differs between {other.call} and {dump.call}")
        elif other.call.agent != dump.call.agent:
            yield Verdict(COPIES)
