"""Everything that had a time limit has happened: above all the recovery after each episode."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import History, Wait

# More load adds no cases. Each run waits for the servers, the client agents, a recovery and a silent `doctor`.
LIMITS = Rule("time limits", 4)
RULES = (LIMITS,)


def judge(history: History) -> Iterator[Verdict]:
    for wait in history.of(Wait):
        yield LIMITS.demands(
            not wait.problem,
            f"not within {wait.allowed:.0f} s from {wait.call.start:.1f} s: {wait.what}: {wait.problem}",
        )
