#!/usr/bin/env python3
"""Puts clusters of real agents under load and faults, and checks the guarantees. README.md has the details."""

import argparse
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from faults import BY_HAND, FAULTS, MANAGED
from harness.namespaces import NAMESPACES
from run import run
from schedule import Schedule, plan, single

# A run ends with this program, even after a SIGKILL.
LEASH = ["setpriv", "--pdeathsig=KILL"]
WITH_LOOPBACK = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
VIOLATIONS_SHOWN = 8


def seed_list(text: str) -> list[int]:
    ranges = [part.split("-") for part in text.split(",")]
    return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]


def fault_list(text: str) -> list[str]:
    if unknown := set(text.split(",")) - FAULTS.keys():
        raise argparse.ArgumentTypeError(f"no such fault: {', '.join(sorted(unknown))}")
    return text.split(",")


def program(text: str) -> Path:
    return Path(text).resolve()


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask storm", description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("--seeds", type=seed_list, default=[1], help="such as 7, 1-50 or 3,9 (default: 1)")
    add("--seconds", type=int, default=120, help="about how long a run takes (default: 120)")
    add("--parallel", type=int, default=1, help="how many runs there are at a time (default: 1)")
    add("--binary", type=program, default="target/debug/curule", help="the binary under test (default: a debug build)")
    add("--old", type=program, help="a binary of an earlier release: each run begins with an upgrade from it")
    add("--mixed", action="store_true", help="with --old: most servers keep that binary until the last episode")
    add("--faults", type=fault_list, help="only some of these, with commas: " + " ".join(FAULTS))
    add("--managed", action="store_true", help="`curule cluster` sets the cluster up; certificates last a minute")
    add("--each", action="store_true", help="one short run for each kind of fault, without other faults")
    add("--output", type=Path, default="target/storm", help="where failed runs are kept (default: target/storm)")
    add("--keep", action="store_true", help="also keeps the runs that have passed")
    add("--plan", action="store_true", help="only prints the schedules")
    add("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.seeds or options.seconds < 1 or options.parallel < 1:
        parser.error("--seeds, --seconds and --parallel must allow at least one run")
    possible = MANAGED if options.managed else list(FAULTS) if options.each else BY_HAND
    options.has_own_faults = options.faults is not None or options.each
    options.faults = options.faults or [kind for kind in possible if options.each or FAULTS[kind].is_in_mix]
    if impossible := set(options.faults) - set(possible):
        parser.error(
            f"{'with' if options.managed else 'without'} --managed, there is no {', '.join(sorted(impossible))}"
        )
    if options.managed and options.old:
        parser.error("earlier releases have no managed clusters, so --managed takes no --old")
    if options.mixed and not options.old:
        parser.error("--mixed needs --old")
    if options.each and options.old:
        parser.error("--each has no upgrade, so it takes no --old")
    for binary in (options.binary, options.old):
        if binary and not options.plan and not binary.is_file():
            parser.error(f"there is no file {binary}")
    return options


def runs_of(options: argparse.Namespace) -> list[tuple[argparse.Namespace, int]]:
    kinds = [[kind] for kind in options.faults] if options.each else [options.faults]
    return [(argparse.Namespace(**{**vars(options), "faults": own}), seed) for own in kinds for seed in options.seeds]


def schedule_of(options: argparse.Namespace, seed: int) -> Schedule:
    if options.each:
        schedule = single(seed, options.faults[0])
    else:
        schedule = plan(seed, options.seconds, options.faults, options.old is not None)
    if options.mixed:
        schedule = schedule.mixed()
    return replace(schedule, shape=replace(schedule.shape, is_managed=True)) if options.managed else schedule


def flags_of(options: argparse.Namespace, seed: int) -> list[str]:
    flags = [f"--seeds={seed}", f"--seconds={options.seconds}", f"--binary={options.binary}"]
    if options.each:
        flags.append("--each")
    if options.old:
        flags.append(f"--old={options.old}")
    if options.mixed:
        flags.append("--mixed")
    if options.managed:
        flags.append("--managed")
    if options.has_own_faults:
        flags.append(f"--faults={','.join(options.faults)}")
    return flags


def run_in_namespaces(options: argparse.Namespace, seed: int) -> bool:
    home = Path(tempfile.mkdtemp(prefix=f"seed-{seed}-", dir=options.output)).resolve()
    flags, start = flags_of(options, seed), time.monotonic()
    again = shlex.join(["cargo", "xtask", "storm", *flags])
    (home / "schedule.txt").write_text(f"{again}\n{schedule_of(options, seed)}\n")
    with (home / "journal.txt").open("w") as journal:
        command = [*LEASH, *NAMESPACES, *WITH_LOOPBACK, sys.executable, "-B", __file__, *flags, f"--inside={home}"]
        subprocess.run(command, stdout=journal, stderr=journal, check=False)
    name = options.faults[0] if options.each else f"seed {seed}"
    title, verdict = f"{name}, {time.monotonic() - start:.0f} s", home / "violations.txt"
    if not verdict.exists():
        title, lines = f"{title}: the test itself has failed", (home / "journal.txt").read_text().splitlines()[-5:]
    elif lines := verdict.read_text().splitlines()[:VIOLATIONS_SHOWN]:
        title += f": FAILED ({(home / 'lookups.txt').read_text()})"
    else:
        print(f"{title}: passed ({(home / 'lookups.txt').read_text()})\n", end="", flush=True)
        if not options.keep:
            shutil.rmtree(home)
        return True
    print("\n  ".join([title, *lines, f"files: {home}", f"again: {again}"]) + "\n", end="", flush=True)
    return False


def main() -> int:
    options = parse()
    if options.plan:
        for own, seed in runs_of(options):
            print(f"seed {seed}: {schedule_of(own, seed)}")
        return 0
    if options.inside:
        [seed] = options.seeds
        violations = run(seed, schedule_of(options, seed), options.inside, options.binary, options.old)
        (options.inside / "violations.txt").write_text("".join(line + "\n" for line in violations))
        return 0
    options.output.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(options.parallel) as pool:
        passed = list(pool.map(lambda job: run_in_namespaces(*job), runs_of(options)))
    print(f"{sum(passed)} of {len(passed)} runs have passed")
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
