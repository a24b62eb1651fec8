#!/usr/bin/env python3
"""Puts a cluster under churn, and then compares the catalog with the agents.

It also fails if an agent panics or ends, or if over 5% of an action's attempts fail. It prints the growth of memory and
files, but does not judge it: a cache with a limit grows too.
"""

import argparse
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

from churn import Action, Churn
from deployment import FAILURES, WAIT, Agent, Deployment
from verdict import differences

FAILED_SHARE_MAX = 0.05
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


def usage(agent: Agent) -> str:
    assert agent.process
    folder = Path(f"/proc/{agent.process.pid}")
    kilobytes = int((folder / "status").read_text().partition("RssAnon:")[2].split()[0])
    return f"{agent.name} {kilobytes // 1000} MB, {len(list((folder / 'fd').iterdir()))} files"


def soak(deployment: Deployment, options: argparse.Namespace) -> list[str]:
    churn = Churn(deployment)
    rates = churn.rates()
    seconds = 60 * options.minutes

    with ThreadPoolExecutor(len(rates)) as pool:
        runs = [pool.submit(repeat, action, rates[action] * options.pace, seconds, options.seed) for action in rates]
        for tenth in range(1, 11):
            time.sleep(seconds / 10)
            watched = [deployment.servers[0], deployment.clients[0], deployment.clients[-1]]
            print(f"{10 * tenth}%: {'; '.join(map(usage, watched))}", flush=True)
    faults = [fault for run in runs for fault in run.result()]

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
