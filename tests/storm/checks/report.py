"""What one check has found in a history, and how many cases it has judged."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Protocol

from checks.rule import Rule, Unjudged, Verdict
from history import History


class Check(Protocol):
    """A module of this package."""

    __name__: str

    @property
    def RULES(self) -> Sequence[Rule]: ...

    def judge(self, history: History) -> Iterator[Verdict | Unjudged]: ...


class Report:
    def __init__(self, check: Check, history: History) -> None:
        results = list(check.judge(history))
        verdicts = [result for result in results if isinstance(result, Verdict)]

        self.name = check.__name__.removeprefix("checks.")
        self.violations = [verdict.violation for verdict in verdicts if verdict.violation]
        self.counts = Counter(verdict.rule for verdict in verdicts)
        self._exemptions = {rule: rule.exemption(history) for rule in check.RULES}
        self._unjudged = [result.reason for result in results if isinstance(result, Unjudged)]

    @property
    def shortages(self) -> list[str]:
        applying = (rule for rule, exemption in self._exemptions.items() if not exemption)
        return [f"{self.name}: {self._describe(rule)}" for rule in applying if self.counts[rule] < rule.minimum]

    def __str__(self) -> str:
        return f"{self.name}: " + "; ".join([*map(self._describe, self._exemptions), *self._unjudged])

    def _describe(self, rule: Rule) -> str:
        exemption = self._exemptions[rule]
        demand = f"does not apply: {exemption}" if exemption else f"needs {rule.minimum}"
        return f"{self.counts[rule]} {rule.cases} ({demand})"
