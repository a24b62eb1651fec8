"""A minority returns with another history, while the majority has served throughout."""

import shutil
import time

from agent import Agent
from faults.fault import MINORITY, Fault
from faults.sides import Sides, give_peers, make_current, peers_of
from history import Call, DataLoss, now
from recovery import raft_figure

# Each start raises the term of a sole voter by one.
RESTARTS_MAX = 4


class Stray(Fault):
    """The servers are down from `start` to `stop`. Their network is up `early`, or `late`: after their election.

    With `own-writes`, it is late, and they take a client's write meanwhile.
    """

    variants = ("late", "early", "own-writes")
    is_alone = True
    is_operation = True
    silences = True
    # The changed servers need no others for an election.
    can_lead = True

    @property
    def splits_gossip(self) -> bool:
        return self.variant != "early"

    def change(self, server: Agent) -> None:
        raise NotImplementedError

    def start(self) -> None:
        self.sides = Sides(self.cluster, self.agents)
        # `peers.json` would commit a write that is under way. The servers would then need the operator in any variant.
        make_current(self.cluster, self.cluster.servers)
        for server in self.agents:
            server.hold()
            self.change(server)

        self.sides.serve_without_strays()

    def stop(self) -> None:
        if self.variant == "early":
            self.sides.start_strays()
        else:
            self.sides.cut()
            self.sides.start_strays()
            self.run_alone()
            self.sides.connect()

        self.sides.reunite()

    def run_alone(self) -> None:
        if not self.can_lead:
            time.sleep(5)
            return

        self.sides.await_stray_leader()
        self.raise_term()
        if self.variant == "own-writes":
            self.sides.write_at_strays()

    def raise_term(self) -> None:
        """Raft itself ignores a leader with a lower term, so that case would prove little."""
        for _ in range(RESTARTS_MAX):
            if self.term_of(self.agents[0]) > self.term_of(self.others[0]):
                return
            with self.agents[0].down():
                pass
            self.sides.await_stray_leader()

    def term_of(self, server: Agent) -> int:
        with self.cluster.within(60, f"{server.name} tells its term") as patience:
            return patience.until(lambda: raft_figure(server.api, "term"))


class PastImage(Stray):
    """A server returns to an image of any age. If it has ever been alone, the image is from such a time."""

    name = "past-image"
    targets = ("founder", "founder", "leader", "follower")

    def change(self, server: Agent) -> None:
        images = self.cluster.images.of[server]
        image = self.rng.choice([image for image in images if image.is_sole] or images)
        self.can_lead = image.is_sole

        self.cluster.history.add(DataLoss(Call(now(), now(), server.name)))
        image.put_back(server)


class StalePeers(Stray):
    """The servers miss some writes, and start with a `peers.json` that names only them."""

    name = "stale-peers"
    targets = MINORITY

    def change(self, server: Agent) -> None:
        give_peers(server, peers_of(self.agents))

    def run_alone(self) -> None:
        super().run_alone()
        # No server can tell this from a real recovery, so a recovered side that has a leader goes on.
        self.sides.need_order = True


class BlankFounder(Stray):
    """A server with `bootstrap_expect = 1` loses its disk. Afterwards it restarts with the usual setting."""

    name = "blank-founder"
    targets = ("leader", "follower")
    variants = ("early", "late", "own-writes")

    def change(self, server: Agent) -> None:
        self.cluster.history.add(DataLoss(Call(now(), now(), server.name)))
        shutil.rmtree(server.data)
        server.config["bootstrap_expect"] = 1

    def stop(self) -> None:
        super().stop()
        with self.agents[0].down():
            self.agents[0].config["bootstrap_expect"] = self.cluster.shape.servers
