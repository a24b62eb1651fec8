"""Disks that are slow, hung, failing or full, and that keep their data."""

import os
from contextlib import suppress
from functools import partial

from agent import Agent
from api import Api, require
from checks.bounds import LIMITS
from cluster import claims_to_lead
from faults.fault import MINORITY, Fault
from history import now
from load.services import catalog_entry
from shim import Setting

ON_CLIENTS = {"registrations_not_stored"}


class ShimFault(Fault):
    targets = (*MINORITY, "servers", "client")

    def settings(self) -> dict[Setting, int]:
        raise NotImplementedError

    def start(self) -> None:
        for agent in self.agents:
            for setting, value in self.settings().items():
                agent.shim[setting] = value

    def verify(self) -> None:
        def follows(server: Agent) -> None:
            require(not claims_to_lead(server), f"{server.name} names itself as the leader")

        self.expect_others_to_work()
        if self.spares_majority:
            attempts = (partial(follows, agent) for agent in self.agents)
            self.cluster.expect(f"no server claims to lead during its `{self.name}`", *attempts, seconds=30)

    def stop(self) -> None:
        for agent in self.agents:
            for setting in self.settings():
                agent.shim[setting] = 0


class SlowDisk(ShimFault):
    """Its variants are the milliseconds that a sync takes."""

    name = "slow-disk"
    variants = ("50", "300", "1500")

    def settings(self) -> dict[Setting, int]:
        return {"sync_delay_ms": int(self.variant)}

    def symptoms(self) -> set[str]:
        limit_ms, codes = (100, {"disk_slow"}) if self.hits_servers else (1000, ON_CLIENTS)
        return codes if int(self.variant) > limit_ms else set()

    def verify(self) -> None:
        self.expect_others_to_work()


class HungDisk(ShimFault):
    name = "hung-disk"

    def settings(self) -> dict[Setting, int]:
        return {"is_hung": 1}

    def symptoms(self) -> set[str]:
        return {"disk_hung"} if self.hits_servers else ON_CLIENTS


class FailingDisk(ShimFault):
    name = "failing-disk"
    prevents_start = True
    variants = ("syncs", "writes", "everything")

    def settings(self) -> dict[Setting, int]:
        return {
            "syncs_fail": 1,
            "writes_fail": self.variant != "syncs",
            "reads_fail": self.variant == "everything",
        }

    def symptoms(self) -> set[str]:
        return {"disk_failing"} if self.hits_servers else ON_CLIENTS


class FullDisk(Fault):
    """Another program takes all free space. Large writes then use up what the log has allocated."""

    name = "full-disk"
    prevents_start = True
    targets = ("leader", "minority", "servers", "servers", "client")
    FILLER = 200_000

    def take_space(self) -> None:
        for agent in self.agents:
            with (agent.disk / "ballast").open("ab") as ballast:
                # The agent may write or delete something between the two steps.
                for _ in range(20):
                    disk, size = os.statvfs(agent.disk), os.fstat(ballast.fileno()).st_size
                    with suppress(OSError):
                        os.posix_fallocate(ballast.fileno(), size, disk.f_bavail * disk.f_frsize)

    def start(self) -> None:
        self.take_space()
        for _ in range(15 * self.hits_servers):
            if self.fill(self.agents[0].api) != "":
                break

    def symptoms(self) -> set[str]:
        return {"disk_low", "disk_full"} if self.hits_servers else ON_CLIENTS

    def diagnose(self) -> None:
        # The agent may have freed enough space by itself.
        self.take_space()
        super().diagnose()

    def fill(self, api: Api) -> str:
        """The error of a large write."""
        return api.send("PUT", "kv/probe/filler", os.urandom(self.FILLER)).call.error

    def verify(self) -> None:
        self.expect_others_to_work()
        if self.spares_majority:
            return
        api = self.cluster.clients[0].api

        def names_the_cause() -> None:
            error = self.fill(api)
            require(not error or "space" in error, f"{api.name}: a large write gets: {error}")

        def goes_on() -> None:
            api.must("GET", "kv/secret?consistent")
            api.must("DELETE", "kv/probe/spared")
            session = api.put("session/create", {"Node": "outside", "NodeChecks": [], "TTL": "10s"})["ID"]
            api.put(f"session/destroy/{session}")
            for status in ("critical", "passing"):
                api.put("catalog/register", catalog_entry("lasting", "127.0.1.99", status))

        self.cluster.expect("full disks allow reads, deletes, sessions and checks", names_the_cause, goes_on)
        with (self.cluster.leader() or self.agents[0]).down():
            self.cluster.expect("full disks allow an election", goes_on)

    def stop(self) -> None:
        for agent in self.agents:
            (agent.disk / "ballast").unlink()
        self.agents[0].api.send("DELETE", "kv/probe/filler", timeout=1)


class LargeWrites(Fault):
    """One key gets more bytes in total than a server may keep. The state stays small, so the log must too."""

    name = "large-writes"
    targets = ("leader",)
    is_alone = True

    def start(self) -> None:
        value, end = os.urandom(500_000), now() + 60
        for _ in range(LIMITS["disk"] // len(value)):
            if now() < end:
                self.agents[0].api.send("PUT", "kv/probe/large", value)

    def stop(self) -> None:
        self.agents[0].api.send("DELETE", "kv/probe/large")
