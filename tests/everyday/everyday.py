#!/usr/bin/env python3
"""Runs real programs through ordinary days, and fails if a count is worse than on Consul. README.md has the details."""

import argparse
import os
import shutil
import sys
import tempfile
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import isolation
from comparison import resolution, violations
from counts import Counts
from recording import Recording
from rig.agents import is_consul, version_of
from rig.waiting import now
from scenarios import SCENARIOS
from scenarios.scenario import Scenario


def program(text: str) -> Path:
    if not Path(text).is_file():
        raise argparse.ArgumentTypeError(f"there is no file {text}")
    return Path(text).resolve()


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="cargo xtask everyday", description=__doc__, allow_abbrev=False)
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="only the scenarios whose names contain one of these")
    add("--binary", type=program, default="target/debug/curule", help="the binary under test (default: a debug build)")
    add("--consul", type=program, default=os.environ.get("CONSUL_ORACLE") or None, help="default: $CONSUL_ORACLE")
    add("--record", action="store_true", help="writes Consul's counts to consul.json")
    add("--parallel", type=int, default=12, help="how many runs there are at a time (default: 12)")
    add("--output", type=Path, default="target/everyday", help="where failed runs are kept (default: target/everyday)")
    options = parser.parse_args()

    if options.parallel < 1:
        parser.error("--parallel must be at least 1")
    if options.record and not options.consul:
        parser.error("--record needs Consul; set CONSUL_ORACLE")
    if options.consul and not is_consul(options.consul):
        parser.error(f"{options.consul} is not Consul")
    for part in options.names:
        if not any(part in name for name in SCENARIOS):
            parser.error(f"no scenario has {part} in its name. There are: {', '.join(SCENARIOS)}")
    return options


def can_run(scenario: Scenario) -> bool:
    missing = [name for name in scenario.needs if not shutil.which(name, path=isolation.SEARCH_PATH)]
    if missing:
        print(f"SKIPPED {scenario.name}: `{missing[0]}` is missing")
    return not missing


def table(curule: Counts, consul: Counts) -> list[str]:
    def cell(counts: Counts, name: str) -> str:
        return f"{counts.values[name]:7g}" if name in counts.values else "      -"

    lines = [f" Curule  Consul  (times within {resolution(curule):.1f} s are equal)"]
    lines += [f"{cell(curule, name)} {cell(consul, name)}  {name}" for name in {**curule.values, **consul.values}]
    lines += [f"Curule: {note}" for note in curule.notes]
    lines += [f"Consul: {note}" for note in consul.notes]
    return [*lines, "judged: " + ", ".join(f"{number} {kind}" for kind, (number, _) in curule.cases.items())]


def conclude(name: str, curule: Counts, consul: Counts, home: Path) -> bool:
    """Prints the result, and a line that `cargo xtask` repeats in its summary. Keeps the files of a scenario that has failed."""
    found = violations(curule, consul)
    lines = [f"{name}: {'FAILED' if found else 'passed'}", *table(curule, consul), *found]

    if found:
        lines.append(f"files: {home}\nFAIL: {name}: {'; '.join(found)}; {curule.values}")
    else:
        shutil.rmtree(home)

    print("\n  ".join(lines), flush=True)
    return not found


def run(scenarios: list[Scenario], options: argparse.Namespace) -> int:
    """Returns the number of scenarios that have failed."""
    recording = Recording.read()
    version = version_of(options.consul) if options.consul else recording.version
    print(f"{version_of(options.binary)}, beside {'' if options.consul else 'the recording of '}{version}", flush=True)

    failures = 0
    with ThreadPoolExecutor(options.parallel) as pool:
        runs: dict[Future[Counts], tuple[str, Path, Future[Counts] | None]] = {}
        for scenario in sorted(scenarios, key=lambda scenario: -scenario.seconds):
            home = Path(tempfile.mkdtemp(prefix=f"{scenario.name}-", dir=options.output)).resolve()
            own = pool.submit(isolation.play, scenario.name, options.binary, home / "curule")
            other = options.consul and pool.submit(isolation.play, scenario.name, options.consul, home / "consul")
            runs[own] = (scenario.name, home, other)

        for own in as_completed(runs):
            name, home, other = runs[own]
            consul = other.result() if other else recording.counts_of(name)
            if options.record:
                recording.update(version, name, consul)
                recording.write()
            failures += not conclude(name, own.result(), consul, home)
    return failures


def main() -> int:
    options = parse()
    options.output.mkdir(parents=True, exist_ok=True)
    chosen = [one for one in SCENARIOS.values() if any(part in one.name for part in options.names or [""])]

    began = now()
    failures = run([scenario for scenario in chosen if can_run(scenario)], options)

    # `cargo xtask` reads the summary of unittest. It subtracts the skipped scenarios itself.
    print(f"Ran {len(chosen)} tests in {now() - began:.0f}s")
    print(f"FAILED (failures={failures})" if failures else "OK")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
