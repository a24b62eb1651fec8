"""What all faults have in common."""

import random
from collections.abc import Sequence
from functools import partial
from typing import ClassVar, Literal

import doctor
from agent import Agent
from cluster import Cluster
from history import Call, Split, Stopped, now

# "leader" is one server; "minority" is one or two, and may include the leader; "servers" are all of them.
# "founder" is the oldest server, and "pair" are any two.
Target = Literal["leader", "follower", "founder", "pair", "minority", "servers", "client", "agents"]
MINORITY: tuple[Target, ...] = ("leader", "follower", "minority")


class Fault:
    """Something is wrong from `start` to `stop`. `stop` ends the cause, and repairs nothing."""

    name: ClassVar[str]
    targets: ClassVar[tuple[Target, ...]]
    # The schedule chooses one of these.
    variants: ClassVar[tuple[str, ...]] = ("",)
    # No other fault may overlap this one.
    is_alone: ClassVar[bool] = False
    # An operator causes it. The schedule puts such episodes between the others.
    is_operation: ClassVar[bool] = False
    # It gets in the way of health checks or their results. The schedule puts these between the others too.
    is_about_health: ClassVar[bool] = False
    # Without it, only `--faults` and `--each` choose the fault.
    is_in_mix: ClassVar[bool] = True
    # It needs a cluster of `curule cluster init`.
    needs_managed: ClassVar[bool] = False
    # Faults of one family do not meet in an episode.
    family: ClassVar[str] = ""
    # An agent that starts during this fault may exit with an error.
    prevents_start: ClassVar[bool] = False
    # The agents answer nothing while it lasts.
    silences: ClassVar[bool] = False

    def __init__(self, cluster: Cluster, agents: Sequence[Agent], variant: str, rng: random.Random) -> None:
        self.cluster, self.agents, self.variant, self.rng = cluster, list(agents), variant, rng
        self.others = [agent for agent in cluster.agents if agent not in agents]

    def start(self) -> None:
        raise NotImplementedError

    def verify(self) -> None:
        """Checks what is promised while this is the only fault. Raises `Overdue`."""

    def symptoms(self) -> set[str]:
        """`doctor` must report one of these codes while this is the only fault. Empty if it need not."""
        if not self.silences or not self.others:
            return set()
        return {"server_down", "server_unreachable", "no_servers"} if self.hits_servers else {"clients_failed"}

    def diagnose(self) -> None:
        doctor.names(self.symptoms(), ([] if self.silences else self.agents[:1]) + self.others[-1:])

    def stop(self) -> None:
        raise NotImplementedError

    def announce(self) -> None:
        """Records why lookups may lack the instances of agents from now on."""
        if self.splits_gossip:
            self.cluster.history.add(Split(Call(now(), now())))
        if self.stops_agents:
            for agent in self.agents:
                self.cluster.history.add(Stopped(Call(now(), now(), agent.name)))

    @property
    def excused(self) -> list[str]:
        """The agents at which requests may fail while this is the only fault. An empty name stands for all."""
        return [agent.name for agent in self.agents] if self.isolates and self.spares_majority else [""]

    @property
    def isolates(self) -> bool:
        """Whether the other agents only lose these ones."""
        return False

    @property
    def stops_agents(self) -> bool:
        return self.silences

    @property
    def splits_gossip(self) -> bool:
        return False

    @property
    def hits_servers(self) -> bool:
        return self.agents[0].is_server

    @property
    def spares_majority(self) -> bool:
        return 2 * sum(agent.is_server for agent in self.others) > len(self.cluster.servers)

    def expect_others_to_work(self) -> None:
        if self.spares_majority:
            writes = (partial(agent.api.put, "kv/probe/spared", b"1") for agent in self.others)
            self.cluster.expect(f"the other agents take writes during `{self.name}`", *writes)
