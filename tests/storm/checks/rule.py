"""A check consists of rules. A rule gives a verdict on each case in which a wrong answer would have broken it."""

from collections.abc import Callable
from dataclasses import dataclass

from history import History, OldRelease


@dataclass(frozen=True, eq=False)
class Rule:
    """A run needs `minimum` verdicts, unless `exemption` returns why it cannot have these `cases`."""

    cases: str
    minimum: int
    exemption: Callable[[History], str] = lambda _: ""

    def demands(self, condition: bool, violation: str) -> Verdict:
        return Verdict(self, "" if condition else violation)


@dataclass(frozen=True)
class Verdict:
    """`violation` is empty if the case is right."""

    rule: Rule
    violation: str = ""


@dataclass(frozen=True)
class Unjudged:
    """A check has given up on some cases. They do not count."""

    reason: str


def after_old_release(history: History) -> str:
    return "the run begins with an earlier release" if history.of(OldRelease) else ""
