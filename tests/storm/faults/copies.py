"""A staging cluster boots from images of the running servers, on the same network and with the same keys."""

import shutil
import time

from agent import Agent
from api import require
from faults.fault import Fault
from faults.sides import give_peers, peers_of

# A copy that wrongly takes the place of its original has this many seconds to do so.
BESIDE_SECONDS = 8


class Copies(Fault):
    """Without a `peers.json`, each copy finds its original, and stays silent."""

    name = "copies"
    targets = ("servers",)
    is_alone = True
    is_operation = True
    is_in_mix = False

    def start(self) -> None:
        self.copies = [self._copy(server) for server in self.cluster.servers]
        for copy in self.copies:
            copy.config["retry_join"] = [other.address for other in self.copies]
            self.prepare(copy)

        for copy in self.copies:
            copy.start()
        self.await_staging()

    def prepare(self, copy: Agent) -> None:
        pass

    def await_staging(self) -> None:
        def know_their_originals() -> None:
            for copy in self.copies:
                require("data directory is a copy" in copy.log.read_text(), f"{copy.name} has not noticed it")

        self.cluster.expect("the copies find their originals", know_their_originals)

    def stop(self) -> None:
        key = f"kv/probe/production-{self.cluster.number()}"
        production = self.cluster.servers[0]
        self.cluster.expect("production takes a write", lambda: production.api.put(key))
        time.sleep(BESIDE_SECONDS)

        def are_apart() -> None:
            self.cluster.require_voters(production)
            for server in self.cluster.servers:
                require(not list(server.data.glob("raft/set-aside*")), f"{server.name} has given up its log")
            for copy in self.copies:
                require(copy.api.send("GET", f"{key}?stale", timeout=2).status != 200, f"{copy.name} has the write")

        self.cluster.expect("production and its copies stay apart", are_apart, seconds=15)
        for copy in self.copies:
            copy.hold()

    def _copy(self, server: Agent) -> Agent:
        copy = self.cluster.spare(f"{server.name}-copy-{self.cluster.number()}", is_server=True)
        copy.node_name = server.node_name

        # Earlier faults may have left files that `stop` would blame on this one.
        shutil.rmtree(server.data / "raft/set-aside", ignore_errors=True)
        with server.frozen():
            shutil.copytree(server.data, copy.data)
        return copy


class RecoveredCopies(Copies):
    """With a `peers.json` of their own addresses, the copies become a cluster of their own."""

    name = "recovered-copies"

    def prepare(self, copy: Agent) -> None:
        give_peers(copy, peers_of(self.copies))

    def await_staging(self) -> None:
        key = f"kv/probe/staging-{self.cluster.number()}"
        self.cluster.expect("staging takes a write", lambda: self.copies[0].api.put(key))

        def lacks_it() -> None:
            status = self.cluster.servers[0].api.send("GET", key).status
            require(status == 404, f"production answers {status} for a key of staging")

        self.cluster.expect("production lacks that write", lacks_it, seconds=15)
