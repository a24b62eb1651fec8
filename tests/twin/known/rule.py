"""A rule accepts a difference only if its route, its field, both values and the circumstances fit."""

import enum
import functools
import json
import re
from collections.abc import Callable
from dataclasses import dataclass

from compare import Difference

FILTERED = "headers.x-consul-results-filtered-by-acls"


class Effect(enum.Enum):
    NONE = enum.auto()
    END_RUN = enum.auto()
    """The states are no longer the same."""
    REPEAT_AS_ROOT = enum.auto()
    """One side has refused a write. Sending it again with the management token makes the states the same."""


@dataclass(frozen=True)
class Rule:
    """In the four patterns, ` | ` separates choices, and `…` stands for any text.

    `<words>` describe a value that depends on the run. They match any text, so `when` must check it.
    """

    name: str
    route: str
    """The path after `/v1/`, or a kind of lookup such as `dns.node`."""
    field: str
    consul: str
    curule: str
    when: Callable[[Difference], object] | None = None
    effect: Effect = Effect.NONE

    def fits(self, d: Difference) -> bool:
        route = d.op.kind if d.op.method == "DNS" else d.op.path.removeprefix("/v1/")
        field = d.place.removesuffix("*") + d.key if d.place.endswith("*") else d.place

        patterns = (self.route, self.field, self.consul, self.curule)
        return all(map(matches, patterns, (route, field, d.reference, d.subject)))

    def applies(self, d: Difference) -> bool:
        return self.fits(d) and (self.when is None or bool(self.when(d)))


def matches(pattern: str, value: object) -> bool:
    """A value other than a string is matched as JSON."""
    text = value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
    return _compiled(pattern).fullmatch(text) is not None


@functools.cache
def _compiled(pattern: str) -> re.Pattern[str]:
    choices = re.sub("<.*?>", "…", pattern).split(" | ")
    return re.compile("|".join(re.escape(choice).replace("…", ".*") for choice in choices), re.DOTALL)
