"""Consul's counts in a file, for machines without Consul."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from comparison import defects
from counts import Counts

PATH = Path(__file__).with_name("consul.json")


@dataclass
class Recording:
    version: str
    scenarios: dict[str, Counts]

    @staticmethod
    def read(path: Path = PATH) -> Recording:
        stored = json.loads(path.read_text())
        return Recording(stored["version"], {name: Counts(**one) for name, one in stored["scenarios"].items()})

    def counts_of(self, scenario: str) -> Counts:
        return self.scenarios.get(scenario, Counts(faults=["this scenario is not recorded"]))

    def update(self, version: str, scenario: str, counts: Counts) -> None:
        """Leaves a defective run out. Another version replaces all counts, so that the file never mixes two."""
        if defects(counts):
            return

        if version != self.version:
            self.version = version
            self.scenarios = {}
        self.scenarios[scenario] = counts

    def write(self, path: Path = PATH) -> None:
        scenarios = {name: asdict(counts) for name, counts in sorted(self.scenarios.items())}
        path.write_text(json.dumps({"version": self.version, "scenarios": scenarios}, indent=1) + "\n")
