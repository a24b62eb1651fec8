"""A link with a bandwidth between one agent and all others. The load's own connections stay fast."""

import os
import re
import subprocess
from functools import partial

from agent import Agent
from api import require
from faults.fault import Fault
from history import say
from recovery import raft_figure

# The classes of `tc` for the two directions.
INCOMING = "1:1"
OUTGOING = "1:2"
QUEUE_MS = 100
# What a server has to fetch over the link.
VALUES = 10
VALUE_BYTES = 100_000


def tc(*commands: str) -> str:
    return subprocess.check_output(["tc", "-s", "-batch", "-"], input="\n".join(commands) + "\n", text=True)


def limit_packets(size: int) -> None:
    subprocess.run(["ip", "link", "set", "lo", "mtu", str(size), "gso_max_size", str(size)], check=True)


def route(sender: Agent, receiver: Agent, direction: str) -> str:
    match = f"match ip src {sender.address} match ip dst {receiver.address}"
    return f"filter add dev lo parent 1: protocol ip prio 1 u32 {match} flowid {direction}"


def received_bytes() -> int:
    return int(re.findall(r"Sent (\d+) bytes", tc(f"class show dev lo classid {INCOMING}"))[0])


class SlowLink(Fault):
    """Its variants are kbit/s in each direction."""

    name = "slow-link"
    targets = ("follower", "leader")
    variants = ("5000", "2000", "20000")
    is_operation = True

    def start(self) -> None:
        [agent] = self.agents
        # One packet of loopback's usual size would not fit into the queue.
        limit_packets(4096)

        tc("qdisc add dev lo root handle 1: htb")
        for direction in (INCOMING, OUTGOING):
            tc(
                f"class add dev lo parent 1: classid {direction} htb rate {self.variant}kbit burst 16k quantum 4096",
                f"qdisc add dev lo parent {direction} bfifo limit {int(self.variant) * QUEUE_MS // 8}",
            )
        for other in self.others:
            tc(route(other, agent, INCOMING), route(agent, other, OUTGOING))

    def verify(self) -> None:
        [server] = self.agents
        source = self.others[0]
        with server.down():
            writes = (partial(source.api.put, f"kv/missed/{n}", os.urandom(VALUE_BYTES)) for n in range(VALUES))
            self.cluster.expect("the other servers take large writes", *writes)
            before = received_bytes()

        def has_fetched(index: int) -> None:
            """A stale read would prove nothing, since a server that is behind forwards it."""
            applied = raft_figure(server.api, "applied_index")
            require(applied >= index, f"{server.name} has applied {applied} of {index} entries")

        with self.cluster.within(60, "a server catches up over a slow link") as patience:
            self.cluster.catch_up(patience, source, [source])
            index = patience.until(partial(raft_figure, source.api, "applied_index"))
            patience.until(partial(has_fetched, index))

            received = received_bytes() - before
            say(f"{received} bytes have crossed the link, with those of the load")
            require(received >= VALUES * VALUE_BYTES, "the data has not taken the slow link")
            patience.until(partial(source.api.must, "DELETE", "kv/missed/?recurse"))

    def stop(self) -> None:
        tc("qdisc del dev lo root")
        limit_packets(65536)
