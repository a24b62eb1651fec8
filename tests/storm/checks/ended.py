"""No dead instance is returned, no revoked token works, and no session outlives its failed check."""

import math
from collections.abc import Iterator

from checks.restores import resets
from checks.rule import Rule, Verdict
from history import Ended, History, Recovered, Seen

ANSWERS = {what: Rule(f"answers about an ended {what}", 2) for what in ("instance", "token", "session")}
RULES = tuple(ANSWERS.values())


def judge(history: History) -> Iterator[Verdict]:
    all_resets, recoveries = resets(history), history.of(Recovered)
    endings = {(ended.what, ended.name): ended for ended in history.of(Ended) if ended.call.outcome == "ok"}
    for seen in history.of(Seen):
        for ended in filter(None, (endings.get((seen.what, name)) for name in sorted({*seen.names, *seen.sought}))):
            known = ended.call.end
            if seen.is_stale:
                # Stale answers may lag until every agent has been found to be current.
                known = min((r.call.end for r in recoveries if r.call.start > known), default=math.inf)
            is_restored = any(
                reset.start < seen.call.end
                and ended.born < reset.restore.saved.end
                and reset.restore.saved.start < ended.call.end
                for reset in all_resets
            )
            if seen.call.start > known and not is_restored:
                yield ANSWERS[seen.what].demands(
                    ended.name not in seen.names,
                    f"the {seen.what} {ended.name} was ended at {ended.call}, and is alive at {seen.call}",
                )
