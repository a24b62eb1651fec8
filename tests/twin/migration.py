"""A deployment of Consul with a third agent: a server of Curule that follows it, or leads."""

import dataclasses
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from deployment import START_TIMEOUT_S, Broken, Deployment, Pending
from harness.waiting import Wait
from operations import Op

COMMANDS = ("compare", "take-over", "roll-back", "take-over", "finish")
"""One for each run. The next run begins with a new deployment."""
CONFIG = {"autopilot": {"server_stabilization_time": "1s"}}

wait_until = Wait(START_TIMEOUT_S, pause=0.005).until


def without_tag_override(op: Op) -> Op:
    """If a full sync of Consul's agent overlaps such a registration, it takes the old tags back from the catalog."""
    if op.kind != "agent.add-service":
        return op
    return dataclasses.replace(op, body={key: op.body[key] for key in op.body if key.lower() != "enabletagoverride"})


class Migration(Deployment):
    def __init__(self, binaries: dict[str, str], folder: Path, config: dict[str, Any], moves: bool) -> None:
        """Unless it `moves`, Curule only follows. Then Consul gives all answers, but the catalog has the same nodes."""
        super().__init__(binaries, folder, config | CONFIG)
        self._moves = moves
        self._commands: Iterator[str] = iter(())

    def start(self) -> None:
        super().start()
        self._perform("follow")
        self._commands = iter(COMMANDS) if self._moves else itertools.repeat("compare")

    def next_phase(self) -> None:
        command = next(self._commands)
        if command == "finish":
            # The last run may have left sessions and services at Consul's server.
            command += "?accept-losses"
        elif command == "take-over" and self._differs_only_as_documented():
            command += "?accept-differing-answers"
        self._perform(command)
        wait_until("the bridge is a server", lambda: len(self.get("/v1/catalog/service/consul")) == 2)

    def _differs_only_as_documented(self) -> bool:
        """Unlike Consul, Curule lists a service only if the token may read one of its nodes."""
        return all(line.startswith("Catalog.ListServices:") for line in self._status()["Answers"]["Differences"] or ())

    def _status(self) -> Any:
        return self.get("/v1/operator/migration", "bridge")

    def _perform(self, command: str) -> None:
        target = f"/v1/operator/migration/{command}"
        wait_until(f"{command} begins", lambda: self.request("PUT", target, agent="bridge").status == 200)
        wait_until(f"{command} ends", lambda: self._status()["Operation"]["HasEnded"])
        status = self._status()
        differences = [line for records in status["Records"] for line in records["Differences"]]
        if status["Operation"]["Error"] or differences or "Replacing" in str(status["Operation"]):
            raise Broken(f"{command}: {status['Operation']} {differences} {status['Answers']}")

    def ask_index(self) -> Pending:
        """While Curule leads, Consul's server must first apply the last write."""
        index = self._status()["Index"]
        wait_until(
            "Consul has the log", lambda: int(self.get("/v1/agent/self")["Stats"]["raft"]["applied_index"]) >= index
        )
        return super().ask_index()
