"""Decides whether Curule's counts are worse than Consul's."""

from counts import IN_SECONDS, Counts

# Whole numbers are compared exactly. Times may differ by this many seconds.
RESOLUTION = 2.0
# A change reaches the application through about this many processes, and each may wait for a CPU.
HOPS = 4
RESOLUTION_MAX = 6.0


def resolution(curule: Counts) -> float:
    return min(RESOLUTION + HOPS * curule.stall, RESOLUTION_MAX)


def defects(counts: Counts) -> list[str]:
    """Why this run proves nothing, or has failed whatever its counts are."""
    if counts.faults:
        return counts.faults
    if not counts.values or not counts.cases:
        return ["nothing was counted"]

    too_few = ((kind, number, minimum) for kind, (number, minimum) in counts.cases.items() if number < max(minimum, 1))
    return [f"only {number} {kind} were judged, and the minimum is {minimum}" for kind, number, minimum in too_few]


def violations(curule: Counts, consul: Counts) -> list[str]:
    found = [f"Curule: {defect}" for defect in defects(curule)] + [f"Consul: {defect}" for defect in defects(consul)]
    if found:
        return found

    if unpaired := curule.values.keys() ^ consul.values.keys():
        return [f"only one side has counted {name}; record Consul again" for name in sorted(unpaired)]

    for name, value in curule.values.items():
        allowed = consul.values[name] + (resolution(curule) if name in IN_SECONDS else 0)
        if value > allowed:
            found.append(f"worse than Consul: {name}")
    return found
