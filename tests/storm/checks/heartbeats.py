"""An agent keeps what it has registered, and takes heartbeats whatever its disk does."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import DataLoss, Heartbeat, History

REGISTRATIONS = Rule("uses of a registration", 10)
UPDATES = Rule("updates", 10)
RULES = (REGISTRATIONS, UPDATES)


def judge(history: History) -> Iterator[Verdict]:
    losses = [loss.call for loss in history.of(DataLoss)]
    for beat in history.of(Heartbeat):
        call = beat.call
        is_lost = any(loss.agent == call.agent and beat.registered < loss.end < call.end for loss in losses)
        if beat.status in (200, 404) and not is_lost:
            yield REGISTRATIONS.demands(
                beat.status == 200, f"the registration of {beat.check} was acknowledged, and is gone at {call}"
            )

        if beat.status == 200:
            yield Verdict(UPDATES)
        elif beat.status == 500 and "failed to persist" in call.error:
            yield Verdict(UPDATES, f"the disk has refused the heartbeat {call}: {call.error}")
