"""Keys that are written once and never deleted. In a register, the next write would hide a loss."""

from api import Reply, require
from cluster import Cluster
from history import Entered, Listed
from load.worker import Worker

LISTING = "kv/ledger/?keys&consistent"


def as_listed(reply: Reply) -> Listed:
    numbers = {int(key.removeprefix("ledger/")) for key in reply.json() or ()}
    highest = max(numbers, default=0)
    return Listed(reply.call, highest, tuple(number for number in range(1, highest) if number not in numbers))


def read_ledger(cluster: Cluster) -> None:
    reply = cluster.servers[0].api.send("GET", LISTING)
    require(reply.is_found_or_missing, f"the ledger cannot be read: {reply.call.error}")
    cluster.history.add(as_listed(reply))


class Ledger(Worker):
    number = 0

    def round(self) -> None:
        self.number += 1
        self.record(Entered(self.send("PUT", f"kv/ledger/{self.number}").call, self.number))

        if self.number % 4 == 0 and (reply := self.send("GET", LISTING)).is_found_or_missing:
            self.record(as_listed(reply))
