"""An operator's commands in a managed cluster, under load. No lookup may fail because of them."""

import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import managed
from agent import Agent
from api import Cut, require
from faults.fault import Fault

# More than any command has.
SYNCS_MAX = 60
FOREIGN_ADDRESS = "192.0.2.1"


class MemberFault(Fault):
    targets = ("client",)
    is_alone = True
    is_operation = True
    needs_managed = True

    def operate(self) -> None:
        raise NotImplementedError

    def start(self) -> None:
        self.api = self.agents[0].api
        self.failures: list[str] = []
        self.lookups = 0
        done = threading.Event()
        looking = threading.Thread(target=self._look_up, args=(done,))

        looking.start()
        try:
            self.operate()
            self.cluster.expect("the members have the current keys", partial(managed.require_settled, self.api))
        finally:
            done.set()
            looking.join()

        with self.cluster.within(60, f"no lookup fails during `{self.name}`"):
            require(self.lookups > 0 and not self.failures, f"of {self.lookups}, these have: {self.failures[:3]}")

    def stop(self) -> None:
        pass

    def _look_up(self, done: threading.Event) -> None:
        while not done.wait(0.1):
            for agent in self.cluster.agents:
                reply = agent.api.send("GET", "health/service/permanent?passing", timeout=30)
                self.lookups += 1
                if reply.status != 200 or not reply.json():
                    self.failures.append(f"{agent.name}: {reply.call.error or 'no instance'}")

    def newcomer(self, is_server: bool = False) -> Agent:
        """It gets no load and no supervisor."""
        agent = self.cluster.spare(f"x{self.cluster.number()}", is_server)
        self.cluster.retired.append(agent)
        return agent

    def order(self, what: str, body: object = b"", cut: Cut | None = None) -> None:
        if cut:
            self.api.send("POST", f"operator/cluster/{what}", body, cut=cut)
        else:
            self.cluster.expect(f"{what} works", partial(self.api.must, "POST", f"operator/cluster/{what}", body))

    def members(self) -> set[str]:
        return {member["Node"] for member in self.api.get("operator/cluster")["Members"]}


class Rotate(MemberFault):
    """Rotations overlap, and callers hang up. It lasts until each certificate has been renewed by its date too."""

    name = "rotate"

    def operate(self) -> None:
        old_keys = managed.shared_keys(self.agents[0])
        for hangs_up in (False, True, False):
            self.order("rotate", cut="response" if hangs_up else None)
            time.sleep(self.rng.uniform(0, 1.5))

        self.cluster.expect("the rotation ends", partial(managed.require_settled, self.api))
        self.cluster.expect("no agent uses an old key", partial(self._require_replaced, old_keys))
        self.cluster.expect("all certificates are renewed", partial(self._require_renewed, self._ends()), seconds=90)

    def _require_replaced(self, old_keys: set[str]) -> None:
        behind = [agent.name for agent in self.cluster.agents if managed.shared_keys(agent) & old_keys]
        require(not behind, f"{behind} do")

    def _ends(self) -> dict[str, str]:
        members = self.api.get("operator/cluster")["Members"]
        return {member["Node"]: member["CertificateExpires"] for member in members if member["Running"]}

    def _require_renewed(self, before: dict[str, str]) -> None:
        same = [node for node, end in self._ends().items() if before.get(node) == end]
        require(not same, f"{same} have their old ones")


class Expel(MemberFault):
    """A running host is expelled during a rotation. It gets no vote and no data, also after a restart."""

    name = "expel"
    variants = ("server", "client")

    def operate(self) -> None:
        host = self.newcomer(self.variant == "server")
        self.cluster.enroll(host)
        host.start()
        self.cluster.expect("the new host has joined", partial(self._require_in, host))

        self.order("rotate")
        time.sleep(self.rng.uniform(0, 1.5))
        self.order("expel", {"Node": host.name}, "body")
        self.order("expel", {"Node": host.name}, "response")
        self.order("expel", {"Node": host.name})
        self.cluster.expect("the rotation ends", partial(managed.require_settled, self.api))

        key = f"kv/probe/after-{host.name}"
        self.cluster.expect("a write works", partial(self.api.put, key, b"1"))
        for _ in range(2):
            time.sleep(4)
            with self.cluster.within(60, "the expelled host is out"):
                require(host.api.send("GET", f"{key}?stale", timeout=2).status != 200, "it has later data")
                self.cluster.require_voters(self.cluster.servers[0])
                require(self.api.get(f"catalog/node/{host.name}") is None, "it is in the catalog")
            with host.down():
                pass
        host.hold()

    def _require_in(self, host: Agent) -> None:
        require(host.api.get(f"catalog/node/{host.name}"), "it is not in the catalog")
        if host.is_server:
            self.cluster.require_voters(host, [*self.cluster.servers, host])


class Joins(MemberFault):
    """`init` and `join` are killed at each of their syncs and repeated. Two hosts use one invitation at once."""

    name = "joins"

    def operate(self) -> None:
        for what, attempt in [("init", self._init), ("join", self._join)]:
            with self.cluster.within(300, f"`{what}` can be repeated after each step"):
                self._at_each_sync(attempt)

        with self.cluster.within(60, "one invitation admits one of two hosts"):
            for _ in range(3):
                self._race()
        with self.cluster.within(60, "only local programs have the default token"):
            self._ask_from_elsewhere()
        self.order("expel", {"Group": "short-lived"})

    def _at_each_sync(self, attempt: Callable[[Agent, dict[str, str]], bool]) -> None:
        host = self.newcomer(is_server=True)
        for sync in range(1, SYNCS_MAX):
            for folder in (host.data, host.etc):
                shutil.rmtree(folder, ignore_errors=True)
            managed.token_file(host).unlink(missing_ok=True)

            host.name = host.node_name = f"x{self.cluster.number()}"
            if not attempt(host, {**host.shim.environment, "STORM_LAST_SYNC": str(sync)}):
                require(sync > 4, f"it has only {sync - 1} steps")
                return
        require(False, "it never ends")

    def _init(self, host: Agent, dying: dict[str, str]) -> bool:
        """Returns whether the first run was killed."""
        was_killed = managed.set_up(host, *managed.init_words(host), environment=dying).returncode < 0
        managed.must_set_up(host, *managed.init_words(host))
        token = managed.token_file(host).read_text().strip()

        host.start()
        try:
            self.cluster.patience(60).until(partial(host.api.must, "GET", "operator/cluster", token=token))
        finally:
            host.end()
        return was_killed

    def _join(self, host: Agent, dying: dict[str, str]) -> bool:
        invitation = managed.invite(self.api, Group="short-lived")
        was_killed = managed.set_up(host, "join", invitation, environment=dying).returncode < 0
        managed.must_set_up(host, "join", invitation)

        require(host.name in self.members(), "the host is not listed")
        return was_killed

    def _race(self) -> None:
        invitation = managed.invite(self.api, Group="short-lived")
        hosts = [self.newcomer(), self.newcomer()]
        with ThreadPoolExecutor(2) as pool:
            runs = list(pool.map(lambda host: managed.set_up(host, "join", invitation), hosts))

        said = [run.stderr.strip() for run in runs if run.returncode]
        require(len(said) == 1 and "used already" in said[0], f"the errors are {said}")
        require(len(self.members() & {host.name for host in hosts}) == 1, "not one of them is listed")

    def _ask_from_elsewhere(self) -> None:
        subprocess.run(["ip", "address", "replace", f"{FOREIGN_ADDRESS}/32", "dev", "lo"], check=True)
        url = f"http://{self.api.address}:8500/v1/catalog/service/permanent"

        for source, finds in [("127.0.0.1", True), (FOREIGN_ADDRESS, False)]:
            answer = subprocess.check_output(
                ["curl", "--silent", "--noproxy", "*", "--interface", source, url], text=True
            )
            require(("permanent" in answer) == finds, f"{source} gets {answer[:100]}")
