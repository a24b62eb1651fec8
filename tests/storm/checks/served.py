"""While a majority of the servers lives and the client's agent can reach it, no request fails. No write happens twice."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import Call, Created, Excused, History, Recovered, Requested

REQUESTS = Rule("requests within reach of a majority", 10)
CREATIONS = Rule("answers for a new key", 5)
RULES = (REQUESTS, CREATIONS)


def judge(history: History) -> Iterator[Verdict]:
    recoveries = [event.call for event in history.of(Recovered)]
    excuses = [
        Call(call.start, min((later.end for later in recoveries if later.start >= call.start), default=1e9), call.agent)
        for call in (event.call for event in history.of(Excused))
    ]

    for request in history.of(Requested):
        call = request.call
        if not any(it.agent in ("", call.agent) and it.start <= call.end and call.start <= it.end for it in excuses):
            yield REQUESTS.demands(not call.error, f"{request.what} has failed at {call}: {call.error}")

    for created in history.of(Created):
        yield CREATIONS.demands(created.is_new, f"the creation of {created.key} was applied twice at {created.call}")
