"""An enforced audit log has each request that has run."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict, after_old_release
from history import Audited, History

REQUESTS = Rule("requests", 5, after_old_release)
RULES = (REQUESTS,)


def judge(history: History) -> Iterator[Verdict]:
    for request in history.of(Audited):
        if request.call.outcome == "ok":
            yield REQUESTS.demands(request.is_recorded, f"the audit log lacks {request.path} ({request.call})")
