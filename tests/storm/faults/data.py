"""Data directories that are lost, damaged or old.

A majority keeps the data: an episode has one of these faults, on a minority, and ends when all servers have caught up.
"""

import json
import re
import shutil
import time
from pathlib import Path

from agent import Agent
from faults.fault import MINORITY, Fault
from history import Call, DataLoss, now, say

FLIPPED_BIT = 0x10


class DataFault(Fault):
    """The agents are down from `start` to `stop`, and come back with other files."""

    family = "data"
    targets = (*MINORITY, "client")
    silences = True

    def change(self, agent: Agent) -> None:
        raise NotImplementedError

    def apply(self, agent: Agent) -> None:
        self.cluster.history.add(DataLoss(Call(now(), now(), agent.name)))
        self.change(agent)

    def start(self) -> None:
        for agent in self.agents:
            agent.hold()
            self.apply(agent)

    def stop(self) -> None:
        for agent in self.agents:
            agent.release()


class LostData(DataFault):
    name = "lost-data"
    variants = ("raft", "everything")

    def change(self, agent: Agent) -> None:
        is_partial = agent.is_server and self.variant == "raft"
        shutil.rmtree(agent.data / "raft" if is_partial else agent.data)


def record_offsets(segment: Path) -> list[int]:
    return [match.start() for match in re.finditer(b"CuLg", segment.read_bytes())]


def flip(file: Path, offset: int) -> None:
    say(f"damaging {file} at {offset}")
    with file.open("r+b") as opened:
        opened.seek(offset)
        [byte] = opened.read(1)
        opened.seek(offset)
        opened.write(bytes([byte ^ FLIPPED_BIT]))


def breaking_offsets(file: Path) -> list[int]:
    """Where a flip leaves invalid JSON. These files have no checksum, so other flips look like an operator's edit."""
    text = file.read_bytes()
    offsets = []

    for offset, byte in enumerate(text):
        try:
            json.loads(text[:offset] + bytes([byte ^ FLIPPED_BIT]) + text[offset + 1 :])
        except ValueError:
            offsets.append(offset)
    return offsets


class DamagedData(DataFault):
    """One bit changes. On a client agent, it is in a stored service or check, or in the list of members."""

    name = "damaged-data"
    variants = ("log", "snapshot", "configuration", "open-log")

    def start(self) -> None:
        if self.variant != "open-log":
            super().start()
            return
        for agent in self.agents:
            with agent.frozen():
                self.apply(agent)

    def symptoms(self) -> set[str]:
        """A running server replaces a damaged file as soon as it finds it."""
        return set() if self.variant == "open-log" else super().symptoms()

    def stop(self) -> None:
        if self.variant == "open-log":
            # A start reads all files. Damage that stayed unnoticed would count against a later episode's majority.
            for agent in self.agents:
                agent.hold()
        super().stop()

    def change(self, agent: Agent) -> None:
        if agent.is_server and self.variant in ("log", "open-log"):
            # Damage in the last append looks like a write that was cut short. That case is in `old-data`.
            segment = min((agent.data / "raft/log").glob("*.log"), default=None)
            if segment and len(offsets := record_offsets(segment)) >= 40:
                flip(segment, self.rng.choice(offsets[: len(offsets) // 2]) + self.rng.randrange(36))
                return
        patterns = ["raft/snapshots/*/state.bin"] if self.variant == "snapshot" else ["raft/configuration"]
        if not agent.is_server:
            patterns = ["services/*", "checks/*", "serf/local.snapshot"]
        found = sorted(file for pattern in patterns for file in agent.data.glob(pattern))
        if files := [file for file in found if file.is_file() and file.stat().st_size]:
            file = self.rng.choice(files)
            is_json = file.parent.name in ("services", "checks")
            flip(file, self.rng.choice(breaking_offsets(file) if is_json else range(file.stat().st_size)))


class OldData(DataFault):
    """The disk returns to an earlier image, or loses the end of the log.

    A server cannot see that before it meets a leader. So all others must be up, connected and current.
    """

    name = "old-data"
    targets = ("leader", "follower", "client")
    variants = ("image", "short-log")
    is_alone = True

    def start(self) -> None:
        [agent] = self.agents
        if not self.image(agent).exists():
            with agent.frozen():
                shutil.copytree(agent.data, self.image(agent))
            time.sleep(6)
        super().start()
        servers = [other for other in self.others if other.is_server]
        with self.cluster.within(60, "the other servers are current") as patience:
            self.cluster.catch_up(patience, servers[0], servers)

    def image(self, agent: Agent) -> Path:
        return agent.folder / "image"

    def change(self, agent: Agent) -> None:
        if agent.is_server and self.variant == "short-log":
            segment = max((agent.data / "raft/log").glob("*.log"))
            with segment.open("r+b") as opened:
                opened.truncate(self.rng.choice(record_offsets(segment)[-40:] or [0]))
        else:
            shutil.rmtree(agent.data)
            shutil.copytree(self.image(agent), agent.data)
