"""Many instances of `web` that are in the catalog without an agent. One nginx serves all their addresses."""

import time

from instances import nginx_command
from rig.agents import Agent
from rig.hosts import Host
from rig.waiting import wait_for
from timeline import State, Timeline

PORT = 8080


class Fleet:
    def __init__(self, host: Host, agent: Agent) -> None:
        self._host = host
        self._agent = agent
        self._size = 0
        # One for each program that follows the service.
        self._timelines: list[Timeline] = []

        host.start("nginx", nginx_command(host, PORT))
        wait_for("the fleet's nginx", lambda: host.gets_answer(f"{host.address}:{PORT}"))

    def timeline(self) -> Timeline:
        timeline = Timeline()
        for number in range(self._size):
            timeline.mark(f"{_address(number)}:{PORT}", State.HEALTHY)

        self._timelines.append(timeline)
        return timeline

    def resize(self, size: int, refresh_seconds: float = 0) -> None:
        """The followers poll at times of their own. So a change is judged only after `refresh_seconds`."""
        added = range(self._size, size)
        removed = range(size, self._size)
        self._size = size
        self._mark(added, State.CHANGING)
        self._mark(removed, State.CHANGING)

        self._host.ip(*(f"address replace {_address(number)}/32 dev eth0" for number in added))
        for number in added:
            service = {"Service": "web", "Address": _address(number), "Port": PORT}
            node = {"Node": f"n{number}", "Address": _address(number), "Service": service}
            self._agent.put("/v1/catalog/register", node)
        for number in removed:
            self._agent.put("/v1/catalog/deregister", {"Node": f"n{number}"})
        time.sleep(refresh_seconds)

        self._host.ip(*(f"address delete {_address(number)}/32 dev eth0" for number in removed))
        self._mark(added, State.HEALTHY)
        self._mark(removed, State.DEAD)

    def _mark(self, numbers: range, state: State) -> None:
        for timeline in self._timelines:
            for number in numbers:
                timeline.mark(f"{_address(number)}:{PORT}", state)


def _address(number: int) -> str:
    return f"10.7.1.{number + 1}"
