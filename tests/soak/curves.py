"""Samples what an agent uses, and finds the curves that still rise at the end of a soak.

The caches of an agent take hours to fill. So the curves leave out what their gauges account for.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median

from deployment import Agent

Sample = dict[str, float]

MEGABYTE = 1e6
# The formula of docs/cluster/large-fleets.md.
PARTS_FACTOR = 1.5
STATE_FACTOR = 3
TASK_BYTES = 10_000

MEMORY = "MB of memory that no gauge explains"
TASKS = "tasks that are no query"
# By how much each curve may rise in the second half of a run.
RISE_MAX = {MEMORY: 8, TASKS: 60, "files": 25, "threads": 4}
SAMPLES_MIN = 18


def sample(agent: Agent) -> Sample:
    assert agent.process
    folder = Path(f"/proc/{agent.process.pid}")
    memory = 1024 * int((folder / "status").read_text().partition("RssAnon:")[2].split()[0])
    gauges = agent.get("agent/metrics")["Gauges"]

    def total(name: str) -> float:
        return float(sum(gauge["Value"] for gauge in gauges if gauge["Name"].endswith(name)))

    tasks = total("runtime.num_goroutines")
    explained = PARTS_FACTOR * total("memory.bytes") + STATE_FACTOR * total("state.bytes") + TASK_BYTES * tasks
    return {
        "MB of memory": memory / MEGABYTE,
        MEMORY: (memory - explained) / MEGABYTE,
        TASKS: tasks - total("rpc.queries_blocking") - total("cache.entries_count"),
        "files": len(list((folder / "fd").iterdir())),
        "threads": len(list((folder / "task").iterdir())),
    }


def rising(samples: Sequence[Sample]) -> Iterator[str]:
    """Compares the start of the second half with its end. The first half warms up."""
    if len(samples) < SAMPLES_MIN:
        yield f"only {len(samples)} samples were taken, and the minimum is {SAMPLES_MIN}"
        return

    middle = len(samples) // 2
    width = len(samples) // 6
    for curve, rise_max in RISE_MAX.items():
        before = median(one[curve] for one in samples[middle : middle + width])
        after = median(one[curve] for one in samples[-width:])
        if after - before > rise_max:
            yield f"{curve}: {before:.0f} in the middle, {after:.0f} at the end"
