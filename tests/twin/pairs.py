#!/usr/bin/env python3
"""Combines features of the mesh by seed, and compares Curule's chains and traffic with Consul's. See README.md."""

import argparse
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))

from compare import Difference, differences
from deployment import isolate
from features import LOCAL_INSTANCES_FAIL, Entries, case
from known.chains import RULES
from mesh import Mesh, start_apps
from minimum import shortfalls
from operations import Op

OVERRIDES: tuple[dict[str, str], ...] = ({}, {"OverrideProtocol": "tcp"}, {"OverrideConnectTimeout": "3s"})
SETTLE_S = 0.3
PATIENCE_S = 12.0
RESET_S = 2.0
SHOWN_MAX = 20

EQUAL_CHAINS = "cases with accepted entries and equal chains"
EQUAL_TRAFFIC = "cases with equal traffic that passes"
CASES_MIN = 100
"""For both counts; half of `--cases` if that is less."""
EXTRA_CASES_MAX = 300
"""Further seeds, for as long as a minimum is not reached."""


def without_free_values(chain: Any) -> Any:
    """Virtual IPs depend on earlier cases. A peer's target has no subset, but Consul shows the one that led to it."""
    for field in ("AutoVirtualIPs", "ManualVirtualIPs"):
        chain.pop(field, None)
    for target in (target for target in chain["Targets"].values() if target.get("Peer")):
        for field in ("ServiceSubset", "Subset"):
            target.pop(field, None)
    return chain


def compared(route: str, entries: Entries, bodies: list[Any]) -> list[Difference]:
    op = Op("mesh", "GET", f"/v1/{route}", body=entries)
    return differences(op, {"body": bodies[0]}, {"body": bodies[1]}, [op])


def unexplained(found: list[Difference]) -> list[Difference]:
    return [difference for difference in found if not any(rule.applies(difference) for rule in RULES)]


class Pairs:
    def __init__(self, meshes: tuple[Mesh, Mesh], has_proxies: bool) -> None:
        self.meshes = meshes
        self.has_proxies = has_proxies
        self.counts: Counter[str] = Counter()
        self.faults: list[str] = []

    def go(self, first_seed: int, cases: int, seconds: float) -> None:
        least = max(1, min(cases // 2, CASES_MIN))
        minimums = {EQUAL_CHAINS: least, EQUAL_TRAFFIC: least if self.has_proxies else 0}
        deadline = time.monotonic() + seconds

        for at in range(cases + EXTRA_CASES_MAX):
            is_extra = at >= cases or time.monotonic() > deadline
            if is_extra and (self.faults or not shortfalls(self.counts, minimums)):
                break
            self.one_case(first_seed + at)

        self.faults += shortfalls(self.counts, minimums)

    def one_case(self, seed: int) -> None:
        names, entries = case(seed)
        found = self.compare_chains(entries)
        if self.has_proxies and not found:
            found = self.compare_traffic(names, entries)

        self.counts["cases"] += 1
        self.counts.update(rule.name for rule in RULES if any(map(rule.applies, found)))
        if wrong := unexplained(found):
            self.faults.append(f"seed {seed}: {', '.join(names)}: {wrong[0].op.path}\n{wrong[0]}")

    def compare_chains(self, entries: Entries) -> list[Difference]:
        statuses = [mesh.write(entries) for mesh in self.meshes]
        if found := compared("config", entries, statuses):
            return found

        for service in ("api", "other"):
            for overrides in OVERRIDES:
                chains = [without_free_values(mesh.chain(service, overrides)) for mesh in self.meshes]
                found += compared(f"discovery-chain/{service}", entries, chains)

        self.counts[EQUAL_CHAINS] += not found and set(statuses[0]) == {200}
        return found

    def settled_traffic(self, entries: Entries) -> tuple[list[Difference], list[str]]:
        """Waits until both programs agree. Also returns the last answers of Curule."""
        op = Op("mesh", "GET", "traffic", body=entries)
        deadline = time.monotonic() + PATIENCE_S
        while True:
            time.sleep(SETTLE_S)
            reference, subject = (sorted(mesh.traffic()) for mesh in self.meshes)
            found = [] if reference == subject else [Difference(op, "answers", reference, subject, ({}, {}), [op])]
            if not unexplained(found) or time.monotonic() > deadline:
                return found, subject

    def compare_traffic(self, names: list[str], entries: Entries) -> list[Difference]:
        for mesh in self.meshes:
            mesh.fail_local_instances(LOCAL_INSTANCES_FAIL in names)

        found, subject = self.settled_traffic(entries)
        if unexplained(found):
            # Only Consul gets a second try.
            self.meshes[0].write({})
            time.sleep(RESET_S)
            self.meshes[0].write(entries)
            second, unchanged = self.settled_traffic(entries)
            if not unexplained(second) and unchanged == subject:
                self.counts["Consul's proxy follows the entries only after they were written again"] += 1
                found = second

        self.counts[EQUAL_TRAFFIC] += not found and any(answer.startswith("200") for answer in subject)
        return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("consul", help="the binary of Consul 1.16.3")
    parser.add_argument("curule")
    parser.add_argument("--envoy", help="also compare the traffic")
    parser.add_argument("--seed", type=int, default=1, help="the first seed")
    parser.add_argument("--cases", type=int, default=2000)
    parser.add_argument("--seconds", type=float, default=7200, help="then start only the cases that a minimum needs")
    options, scratch = parser.parse_args(), isolate()
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    meshes = Mesh(options.consul, scratch / "consul", "127.0.1"), Mesh(options.curule, scratch / "curule", "127.0.2")
    if options.envoy:
        start_apps()
        for mesh in meshes:
            mesh.start_proxies(options.envoy)

    pairs = Pairs(meshes, has_proxies=bool(options.envoy))
    try:
        pairs.go(options.seed, options.cases, options.seconds)
    finally:
        faults = [fault for mesh in meshes for fault in mesh.crashes()] + pairs.faults
        for name, count in pairs.counts.most_common():
            print(f"{count:7} {name}")
        print(f"{len(faults):7} faults", *faults[:SHOWN_MAX], sep="\n")

    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
