"""`consul watch` on the passing instances of `web`."""

import json
import shlex

from callers import endpoints
from rig.agents import Agent
from rig.waiting import wait_for


class Watch:
    def __init__(self, agent: Agent, name: str = "watch") -> None:
        self._file = agent.host.write(f"{name}.txt", "")

        # Each run appends its input as one line.
        handler = f"{{ tr -d '\\n'; echo; }} >>{shlex.quote(str(self._file))}"
        agent.host.start(name, [agent.binary, "watch", "-type=service", "-service=web", "-passingonly=true", handler])
        wait_for("the first run of the handler", self._lines)

    def runs(self) -> int:
        """Without the first run, which reports no change."""
        return len(self._lines()) - 1

    def latest(self) -> set[str]:
        return set(endpoints(json.loads(self._lines()[-1])))

    def _lines(self) -> list[str]:
        return self._file.read_text().split("\n")[:-1]
