"""Servers are lost, an operator recovers the rest with `peers.json`, and the lost servers return after all."""

import time
from typing import ClassVar

from api import require
from faults.fault import MINORITY, Fault, Target
from faults.sides import Sides, give_peers, make_current, peers_of


class LostMajority(Fault):
    """The target survives. The lost servers meet the survivors first, or each other. Then they may take a write.

    A recovery loses the writes that the survivors do not have, so the load makes none of those.
    """

    name = "peers-json"
    targets: ClassVar[tuple[Target, ...]] = MINORITY
    variants: ClassVar[tuple[str, ...]] = ("own-writes", "each-other-first", "survivors-first")
    is_alone = True

    @property
    def splits_gossip(self) -> bool:
        return self.variant in ("own-writes", "each-other-first")

    def start(self) -> None:
        self.sides = Sides(self.cluster, [agent for agent in self.others if agent.is_server])
        make_current(self.cluster, self.agents)
        for server in self.cluster.servers:
            server.hold()

        self.recover()
        self.sides.serve_without_strays()

    def recover(self) -> None:
        for server in self.agents:
            give_peers(server, peers_of(self.agents))
            server.release()

    def symptoms(self) -> set[str]:
        return {"too_few_servers", "server_down"}

    def stop(self) -> None:
        if self.splits_gossip:
            self.sides.cut()
            self.sides.start_strays()
            self.sides.await_stray_leader()
            if self.variant == "own-writes":
                self.sides.write_at_strays()
            self.sides.connect()
        else:
            self.sides.start_strays()

        self.sides.reunite()


class CorrectedPeers(LostMajority):
    """Two survivors first get a file with a wrong ID or address, or each a file that names only itself."""

    name = "peers-typo"
    prevents_start = True
    targets = ("pair",)
    variants = ("id", "address", "only-itself")
    is_operation = True

    def recover(self) -> None:
        peers = peers_of(self.agents)
        second = peers[1]
        if self.variant == "id":
            second["id"] = second["id"][:-1] + ("1" if second["id"].endswith("0") else "0")
        elif self.variant == "address":
            second["address"] = "127.0.0.97:8300"

        for server in self.agents:
            give_peers(server, peers_of([server]) if self.variant == "only-itself" else peers)
            server.release()

        # The second server may refuse the file.
        file = self.agents[0].data / "raft/peers.json"
        self.cluster.expect("a server applies the wrong file", lambda: require(not file.exists(), "it is still there"))
        time.sleep(self.rng.uniform(1, 6))

        for server in self.agents:
            server.hold()
        super().recover()
