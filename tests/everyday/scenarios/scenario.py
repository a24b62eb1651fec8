"""One routine of an ordinary day."""

from collections.abc import Callable
from dataclasses import dataclass

from counts import Counts
from rig.site import Site

# How long a scenario goes on after its last step, so that late effects are counted.
AFTERMATH = 5


@dataclass(frozen=True)
class Scenario:
    name: str
    play: Callable[[Site, Counts], None]
    # About how long it takes on Curule. The longest start first.
    seconds: int
    # The programs that it runs, apart from those of the Python environment.
    needs: tuple[str, ...] = ("nginx",)
