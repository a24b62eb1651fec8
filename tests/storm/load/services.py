"""Instances that come, fail and go: in the catalog, and at agents with heartbeats."""

import random
from typing import Any

from api import Api
from cluster import Cluster
from history import Ended, Healthy, Heartbeat, Seen, now
from load.worker import Worker, new_address


def catalog_entry(service: str, address: str, status: str = "passing") -> dict[str, Any]:
    return {
        "Node": "outside",
        "Address": "127.0.0.99",
        "Service": {"ID": address, "Service": service, "Address": address},
        "Check": {"CheckID": address, "Name": "alive", "ServiceID": address, "Status": status},
    }


def agent_entry(service: str, address: str, ttl: str) -> dict[str, Any]:
    """The check has the default ID. One with another ID is lost if its file is damaged."""
    return {"ID": address, "Name": service, "Address": address, "Check": {"TTL": ttl, "Status": "passing"}}


class CatalogInstances(Worker):
    """Each instance has a session that is bound to its check."""

    pause = 1

    def round(self) -> None:
        address, born = new_address(self.cluster), now()
        sought: tuple[str, ...] = ()
        registration = self.send("PUT", "catalog/register", catalog_entry("db", address), cut=True)
        if registration.status == 200:
            self.record(Healthy(registration.call, "db", address))
            body = {"Node": "outside", "NodeChecks": [], "ServiceChecks": [{"ID": address}], "TTL": "30s"}
            session = self.send("PUT", "session/create", body)
            self.look_for("db")
            self.rest()
            if self.rng.random() < 0.5:
                call = self.send("PUT", "catalog/register", catalog_entry("db", address, "critical")).call
            else:
                call = self.send("PUT", "catalog/deregister", {"Node": "outside", "ServiceID": address}).call
            self.record(Ended(call, "instance", address, born))
            if session.status == 200:
                self.record(Ended(call, "session", session.json()["ID"], born))
                sought = (session.json()["ID"],)
        for _ in range(3):
            self.look_for("db", address)
        if (reply := self.send("GET", "session/node/outside")).status == 200:
            self.record(Seen(reply.call, "session", tuple(session["ID"] for session in reply.json()), sought=sought))
        # Failed requests and restores leave instances behind.
        if (reply := self.send("GET", "catalog/service/db")).status == 200:
            for entry in reply.json()[2:]:
                self.send("PUT", "catalog/deregister", {"Node": "outside", "ServiceID": entry["ServiceID"]})


class AgentInstances(Worker):
    """The instances of one agent. An instance ends with a failed check, a deregistration, or no more heartbeats."""

    pause = 1

    def __init__(self, cluster: Cluster, rng: random.Random, agent: Api, dead: set[str]) -> None:
        super().__init__(cluster, rng)
        self.own, self.dead = [agent], dead

    def round(self) -> None:
        address = new_address(self.cluster)
        entry = agent_entry("web", address, "5s")
        registration = self.send("PUT", "agent/service/register", entry, among=self.own, cut=True)
        if registration.status == 200:
            ending = self.rng.choice(["fail", "deregister", "silence"])
            for verb in ["pass"] * 4 + ["fail"] * 2 * (ending == "fail"):
                reply = self.send("PUT", f"agent/check/{verb}/service:{address}", among=self.own)
                self.record(Heartbeat(reply.call, address, registration.call.start, reply.status))
                self.rest()
            if ending == "deregister":
                self.send("PUT", f"agent/service/deregister/{address}", among=self.own)
            self.dead.add(address)
        self.look_for("web")
        if (reply := self.send("GET", "agent/services", among=self.own)).status == 200:
            for name in sorted(self.dead & reply.json().keys(), key=lambda name: (len(name), name))[:-2]:
                self.send("PUT", f"agent/service/deregister/{name}", among=self.own)
