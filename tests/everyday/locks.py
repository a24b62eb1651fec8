"""The two ways in which applications hold a lock."""

from instances import Instance
from rig.agents import Agent
from rig.waiting import Broken, wait_for


class InstanceLock:
    """Its session depends on the check of an instance, as in a leader election."""

    def __init__(self, instance: Instance) -> None:
        self._agent = instance.agent
        self._path = f"/v1/kv/locks/{instance.id}"

        session = {"NodeChecks": ["serfHealth"], "ServiceChecks": [{"ID": f"service:{instance.id}"}]}
        self._session: str = self._agent.put("/v1/session/create", session)["ID"]
        if not self._agent.put(f"{self._path}?acquire={self._session}"):
            raise Broken(f"{instance.id} does not get its lock")

    def is_lost(self) -> bool:
        [key] = self._agent.get(self._path)
        return bool(key.get("Session") != self._session)


class JobLock:
    """`consul lock` with a long job. The command ends if it loses the lock."""

    def __init__(self, agent: Agent) -> None:
        self._process = agent.host.start("lock", [agent.binary, "lock", "jobs/long", "echo working; exec sleep 3600"])
        self._process.may_end = True
        wait_for("the job to start", lambda: "working" in self._process.output())

    def is_lost(self) -> bool:
        return self._process.has_ended()
