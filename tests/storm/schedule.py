"""A seed chooses the cluster's shape and its faults.

A schedule is a list of episodes. The faults of an episode overlap, and the cluster must recover before the next one.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from cluster import Shape
from faults import FAULTS
from faults.fault import Target

# About the seconds that a recovery and its checks take.
RECOVERY_SECONDS = 15
# The share of the episodes that are operations, and of the clusters that grow from one server.
OPERATIONS = 0.35
GROWN = 0.5
# The share of the episodes that are about health checks.
HEALTH = 0.1
# Every release survives these.
DURING_UPGRADES = ("kill", "pause", "partition", "loss")
# The variants that `single` takes, where the first one is too mild.
SEVERE = {"reload": "invalid", "loss": "40", "slow-disk": "1500"}


@dataclass(frozen=True)
class Step:
    fault: str
    target: Target
    variant: str
    delay: float
    seconds: float
    # For the choices that depend on the cluster, such as the follower or the damaged byte.
    seed: int

    def __str__(self) -> str:
        what = f"{self.fault} {self.variant}".strip()
        return f"{what} on the {self.target}, after {self.delay:.1f} s for {self.seconds:.1f} s"


@dataclass(frozen=True)
class Schedule:
    shape: Shape
    # The first server is killed this many seconds after the servers were started.
    founding_kill: float | None
    episodes: list[list[Step]]
    # Of an earlier release, there are only servers. One server and the client agents are upgraded from the start.
    is_mixed: bool = False

    def mixed(self) -> Schedule:
        """Moves the upgrade to the end."""
        return replace(self, episodes=self.episodes[1:] + self.episodes[:1], is_mixed=True)

    @property
    def needs_images(self) -> bool:
        return any(step.fault == "past-image" for episode in self.episodes for step in episode)

    def __str__(self) -> str:
        lines = [f"{self.shape}, founding_kill={self.founding_kill}"]
        lines += [f"episode {n + 1}: {step}" for n, episode in enumerate(self.episodes) for step in episode]
        return "\n".join(lines)


def plan(seed: int, seconds: float, kinds: Sequence[str], has_old_binary: bool = False) -> Schedule:
    """A longer schedule begins with the shorter one."""
    rng = random.Random(seed)
    shape = Shape(rng.choice([3, 3, 5]), 2, rng.choice([32, 32, 10_240]), rng.random() < 0.5)
    founding_kill = round(rng.uniform(0.2, 1.5), 2) if rng.random() < 0.3 else None
    episodes = []
    if has_old_binary:
        upgrade = Step("upgrade", "agents", "", 2, 0, rng.getrandbits(32))
        episodes.append([upgrade, _step(rng, rng.choice(DURING_UPGRADES), rng.uniform(0, 10))])

    # The operator has other random numbers, so that a new operation changes none of the other episodes.
    operator = random.Random(f"operator {seed}")
    shape = replace(shape, is_grown=operator.random() < GROWN, adapts=seed % 3 != 0)
    operations = [kind for kind in kinds if FAULTS[kind].is_operation]

    # So have the faults of health checks.
    health = random.Random(f"health {seed}")
    about_health = [kind for kind in kinds if FAULTS[kind].is_about_health]
    accidents = [kind for kind in kinds if kind not in operations + about_health]

    while seconds > 0:
        if about_health and (health.random() < HEALTH or not operations + accidents):
            episodes.append([_step(health, health.choice(about_health), 0)])
        elif operations and (operator.random() < OPERATIONS or not accidents):
            episodes.append(_operation(operator, operations, accidents))
        else:
            episodes.append(_episode(rng, accidents))
        seconds -= max(step.delay + step.seconds for step in episodes[-1]) + RECOVERY_SECONDS
    return Schedule(shape, founding_kill, episodes)


def single(seed: int, kind: str) -> Schedule:
    """One kind of fault, on a server and then on a client agent. It lasts until `doctor` has named it."""
    fault = FAULTS[kind]
    if fault.is_about_health:
        # Each variant has another promise, and a server runs checks as a client agent does.
        return Schedule(Shape(), None, [[Step(kind, "client", variant, 0, 4, seed)] for variant in fault.variants])

    targets = [fault.targets[0], *(target for target in fault.targets if target == "client")]
    variant = SEVERE.get(kind, fault.variants[0])
    shape = Shape(is_grown="founder" in targets, is_managed=fault.needs_managed)
    if fault.needs_managed:
        return Schedule(shape, None, [[Step(kind, "client", variant, 0, 0, seed)] for variant in fault.variants])
    return Schedule(shape, None, [[Step(kind, target, variant, 0, 4, seed)] for target in targets])


def _operation(rng: random.Random, operations: Sequence[str], accidents: Sequence[str]) -> list[Step]:
    step = _step(rng, rng.choice(operations), 0)
    overlapping = [kind for kind in accidents if not FAULTS[kind].is_alone]
    if FAULTS[step.fault].is_alone or not overlapping or rng.random() < 0.5:
        return [step]
    return [step, *_episode(rng, overlapping)]


def _episode(rng: random.Random, kinds: Sequence[str]) -> list[Step]:
    first, *more = (FAULTS[kind] for kind in rng.choices(kinds, k=rng.choice([1, 1, 2, 3, 4])))
    chosen = {first.family or first.name: first}
    for fault in more:
        if not first.is_alone and not fault.is_alone:
            chosen.setdefault(fault.family or fault.name, fault)
    return [_step(rng, fault.name, rng.uniform(0, 10) if n else 0) for n, fault in enumerate(chosen.values())]


def _step(rng: random.Random, kind: str, delay: float) -> Step:
    fault, seconds = FAULTS[kind], rng.choice([rng.uniform(0.5, 3), rng.uniform(3, 15), rng.uniform(3, 15)])
    return Step(kind, rng.choice(fault.targets), rng.choice(fault.variants), delay, seconds, rng.getrandbits(32))
