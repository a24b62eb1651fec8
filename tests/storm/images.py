"""Copies of a server's data directory from earlier in the run."""

import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path

from agent import Agent
from history import now, say

# For each server. An image takes some megabytes.
KEPT_MAX = 6


@dataclass(frozen=True)
class Image:
    folder: Path
    taken: float
    # The server was the only voter.
    is_sole: bool

    def put_back(self, server: Agent) -> None:
        say(f"{server.name} returns to its image from {self.taken:.0f} s" + ", when it was alone" * self.is_sole)
        shutil.rmtree(server.data)
        shutil.copytree(self.folder, server.data)


class Images:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.folder.mkdir()
        # The oldest comes first, and always stays.
        self.of: dict[Agent, list[Image]] = {}

    def take(self, server: Agent, is_sole: bool = False) -> None:
        image = Image(Path(tempfile.mkdtemp(dir=self.folder)), now(), is_sole)
        with server.frozen():
            shutil.copytree(server.data, image.folder, dirs_exist_ok=True)

        kept = self.of.setdefault(server, [])
        kept.append(image)
        if len(kept) > KEPT_MAX:
            shutil.rmtree(kept.pop(KEPT_MAX // 2).folder)
