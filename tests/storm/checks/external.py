"""No fault of an agent takes a healthy service without an agent out of discovery."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict, after_old_release
from history import History, Steady

STATUSES = Rule("statuses", 25, after_old_release)
RULES = (STATUSES,)


def judge(history: History) -> Iterator[Verdict]:
    for steady in history.of(Steady):
        yield STATUSES.demands(
            steady.status == "passing",
            f"the healthy instance {steady.name} was dropped at {steady.call}: {steady.output}",
        )
