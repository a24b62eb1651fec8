"""The load keeps the state small, so no agent needs much of anything. And none crashes."""

from collections.abc import Iterator

from checks.rule import Rule, Verdict
from history import Crash, Crowded, History, Recovered, Usage

LIMITS = {"memory": 256 << 20, "disk": 52 << 20, "threads": 128, "files": 512}

SAMPLES = {resource: Rule(f"samples of {resource}", 10) for resource in LIMITS}
PROCESSES = Rule("probes of a process", 10)
RULES = (*SAMPLES.values(), PROCESSES)


def judge(history: History) -> Iterator[Verdict]:
    crowds = history.of(Crowded)
    recoveries = history.of(Recovered)
    reported = set()
    for usage in history.of(Usage):
        rule = SAMPLES[usage.resource]
        limit = LIMITS[usage.resource]
        if usage.resource == "files":
            # Each check that hangs has a socket.
            limit += sum(crowd.checks for crowd in crowds if _is_during(usage, crowd, recoveries))

        if usage.amount <= limit:
            yield Verdict(rule)
        elif (usage.call.agent, usage.resource) not in reported:
            reported.add((usage.call.agent, usage.resource))
            yield Verdict(rule, f"{usage.call} uses too much: {usage.resource} is {usage.amount}, above {limit}")

    # The supervisor looks for a crash before each sample, and only a running process has threads.
    yield from (Verdict(PROCESSES) for usage in history.of(Usage) if usage.resource == "threads")
    for crash in history.of(Crash):
        yield Verdict(PROCESSES, f"{crash.call.agent} has crashed: {crash.cause}")


def _is_during(usage: Usage, crowd: Crowded, recoveries: list[Recovered]) -> bool:
    is_over = any(crowd.call.start < recovered.call.end < usage.call.start for recovered in recoveries)
    return usage.call.agent == crowd.call.agent and crowd.call.start < usage.call.start and not is_over
