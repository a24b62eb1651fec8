"""An operator removes, adds, replaces, renames and moves servers under load, as the manual describes it."""

import shutil
import signal
from collections.abc import Sequence
from functools import partial

from agent import Agent
from faults.fault import MINORITY, Fault


class MembershipChange(Fault):
    is_alone = True
    is_operation = True

    def expect_voters(self, voters: Sequence[Agent]) -> None:
        names = " ".join(server.name for server in voters)
        self.cluster.expect(f"the voters are {names}", partial(self.cluster.require_voters, voters[0], voters))


class Shrink(MembershipChange):
    """The other servers leave one by one, until the target is alone. They return with or without their log."""

    name = "shrink"
    targets = ("follower", "leader")
    variants = ("return-empty", "return-with-data")

    def start(self) -> None:
        self.leaving = [agent for agent in self.others if agent.is_server]
        self.rng.shuffle(self.leaving)
        for count, server in enumerate(self.leaving, 1):
            server.may_exit = True
            server.api.send("PUT", "agent/leave", timeout=60)
            server.hold(signal.SIGTERM)
            self.expect_voters(self.agents + self.leaving[count:])

        self.cluster.images.take(self.agents[0], is_sole=True)

    def symptoms(self) -> set[str]:
        """The founder of a grown cluster may still run with `bootstrap_expect = 1`."""
        expects_one = self.cluster.shape.is_grown and self.agents[0] is self.cluster.servers[0]
        return set() if expects_one else {"too_few_servers"}

    def stop(self) -> None:
        for server in self.leaving:
            if self.variant == "return-empty":
                shutil.rmtree(server.data / "raft")
            server.release()


class Replace(MembershipChange):
    """New servers come, with other names, addresses and IDs. The old ones are switched off without a `leave`."""

    name = "replace"
    targets = ("pair", "leader", "follower")
    variants = ("new-first", "old-first")

    def start(self) -> None:
        if self.variant == "old-first":
            for server in self.agents[: len(self.cluster.servers) // 2]:
                server.hold()

        for _ in self.agents:
            self.cluster.add_server().start()

    def stop(self) -> None:
        self.expect_voters([server for server in self.cluster.servers if not server.is_held])
        for server in self.agents:
            self.cluster.retire(server)


class Move(MembershipChange):
    """Servers restart with their data, and with another node name, another address, or both."""

    name = "move"
    targets = MINORITY
    variants = ("both", "name", "address")
    silences = True

    def start(self) -> None:
        for server in self.agents:
            server.hold()

    def stop(self) -> None:
        for server in self.agents:
            if self.variant != "address":
                server.node_name = f"{server.name}-{self.cluster.number()}"
            if self.variant != "name":
                server.api.address = self.cluster.unused_address()

        self.cluster.publish_servers()
        for server in self.agents:
            server.release()
