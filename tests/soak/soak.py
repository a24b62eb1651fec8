#!/usr/bin/env python3
"""Puts a cluster under churn, and then compares the catalog with the agents.

It also fails if an agent panics or ends, if over 5% of an action's attempts fail, or if an agent's memory, tasks, files
or threads still rise at the end.
"""

import argparse
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

from churn import Action, Churn
from curves import Sample, rising, sample
from deployment import FAILURES, WAIT, Agent, Deployment
from verdict import differences

FAILED_SHARE_MAX = 0.05
SAMPLES = 60
# Sessions expire, and crashed instances and agents are removed.
SETTLING_SECONDS_MAX = 240


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--minutes", type=float, default=10, help="default: 10")
    parser.add_argument("--clients", type=int, default=6, choices=range(1, 81), metavar="1-80", help="default: 6")
    parser.add_argument("--pace", type=float, default=0.5, help="1 makes about 80 actions a second (default: 0.5)")
    parser.add_argument("--seed", type=int, default=1)
    return parser.parse_args()


def repeat(action: Action, rate: float, seconds: float, seed: int) -> list[str]:
    """Returns the faults. A busy machine makes fewer attempts."""
    name = action.__name__
    rng = Random(f"{seed} {name}")
    begin = time.monotonic()
    attempts = 0
    errors = []

    while (due := max(attempts / rate, time.monotonic() - begin)) < seconds:
        time.sleep(max(0, begin + due - time.monotonic()))
        attempts += 1
        try:
            action(rng)
        except FAILURES as error:
            errors.append(repr(error))

    summary = f"{name}: {len(errors)} of {attempts} attempts have failed"
    print("\n  ".join([summary, *errors[:3]]) + "\n", end="", flush=True)
    return [summary] if not attempts or len(errors) > FAILED_SHARE_MAX * attempts else []


def watch(agents: list[Agent], seconds: float) -> list[str]:
    """Samples these agents for so long, and returns their rising curves."""
    samples: dict[str, list[Sample]] = {agent.name: [] for agent in agents}
    begin = time.monotonic()

    for step in range(1, SAMPLES + 1):
        time.sleep(max(0, begin + seconds * step / SAMPLES - time.monotonic()))
        for agent in agents:
            # The judge fails a run with too few samples.
            with suppress(*FAILURES):
                samples[agent.name].append(sample(agent))

        if step % (SAMPLES // 10) == 0:
            for name, own in samples.items():
                figures = [f"{value:.0f} {curve}" for last in own[-1:] for curve, value in last.items()]
                print(f"{100 * step // SAMPLES}% {name}: {', '.join(figures)}", flush=True)

    return [f"{name}: {curve}" for name, own in samples.items() for curve in rising(own)]


def soak(deployment: Deployment, options: argparse.Namespace) -> list[str]:
    churn = Churn(deployment)
    rates = churn.rates()
    seconds = 60 * options.minutes

    with ThreadPoolExecutor(len(rates)) as pool:
        runs = [pool.submit(repeat, action, rates[action] * options.pace, seconds, options.seed) for action in rates]
        faults = watch([deployment.servers[0], deployment.clients[0], deployment.clients[-1]], seconds)
    faults += [fault for run in runs for fault in run.result()]

    live = list(churn.live)
    if not WAIT.happens(lambda: not any(differences(deployment, live)), SETTLING_SECONDS_MAX, pause=3):
        faults += ["the cluster has not settled", *differences(deployment, live)]
    return faults


def main() -> int:
    options = parse()
    home = Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"if the run fails, its files stay in {home}", flush=True)

    with closing(Deployment(home, options.binary.resolve())) as deployment:
        deployment.start(options.clients)
        faults = soak(deployment, options)

    print("\n".join(faults[:30]) or "the catalog agrees with the agents")
    if not faults:
        shutil.rmtree(home)
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
