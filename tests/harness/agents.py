"""An agent of any version of Curule or Consul, with the default ports on an address of its own."""

import json
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.processes import Process

STOP_SECONDS_MAX = 60


class LoopbackAgent:
    """Its files are in `home`. `stop`, `kill` and the next `launch` raise `Crashed` if its process has a fault."""

    def __init__(self, home: Path, name: str, address: str, **config: Any) -> None:
        self.name = name
        self.address = address
        self.data = home / name
        self.log = home / f"{name}.log"
        self.process: Process | None = None

        place = {"node_name": name, "data_dir": str(self.data), "bind_addr": address, "client_addr": address}
        self.config = {**place, "disable_update_check": True, **config}

    def launch(self, *program: str, **config: Any) -> Process:
        """`program` ends with the binary. `config` applies only to this start."""
        self.kill()

        file = self.log.with_suffix(".json")
        file.write_text(json.dumps(self.config | config))
        self.process = Process([*program, "agent", f"-config-file={file}"], self.log)
        return self.process

    def allow_exit(self) -> None:
        assert self.process and not self.process.has_ended(), f"{self.name} does not run"
        self.process.may_end = True

    def stop(self) -> None:
        if self.process:
            self.process.stop(seconds=STOP_SECONDS_MAX)
        self.kill()

    def kill(self) -> None:
        if self.process:
            self.process.close()


def kill_all(agents: Iterable[LoopbackAgent]) -> None:
    """A fault of one agent leaves no other running."""
    with ExitStack() as ends:
        for agent in agents:
            ends.callback(agent.kill)
