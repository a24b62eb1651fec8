"""Faults of the network between the agents. The load comes from another address, and still reaches each of them."""

import re
import subprocess
from collections.abc import Sequence
from typing import Literal

from agent import Agent
from faults.fault import MINORITY, Fault


def between(senders: Sequence[Agent], receivers: Sequence[Agent]) -> str:
    sources, destinations = (", ".join(agent.address for agent in side) for side in (senders, receivers))
    return f"ip saddr {{ {sources} }} ip daddr {{ {destinations} }}"


def drop(table: str, matches: Sequence[str]) -> None:
    filter_packets(table, [f"{match} drop" for match in matches])


def filter_packets(table: str, lines: Sequence[str]) -> None:
    rules = "".join(f"{line}\n" for line in lines)
    text = f"table ip {table} {{ chain input {{ type filter hook input priority 0;\n{rules}}}\n}}\n"
    subprocess.run(["nft", "-f", "-"], input=text, text=True, check=True)


def counted(table: str, unit: Literal["packets", "bytes"]) -> list[int]:
    """One number for each rule with a `counter`."""
    text = subprocess.check_output(["nft", "list", "table", "ip", table], text=True)
    return [int(number) for number in re.findall(rf"{unit} (\d+)", text)]


def heal(table: str) -> None:
    subprocess.run(["nft", "delete", "table", "ip", table], check=True)


class Firewall(Fault):
    """Drops the packets that match."""

    @property
    def splits_gossip(self) -> bool:
        return not self.silences and self.variant != "rpc-port"

    def matches(self) -> list[str]:
        return [between(self.agents, self.others), between(self.others, self.agents)]

    def start(self) -> None:
        drop(type(self).__name__, self.matches())

    def stop(self) -> None:
        heal(type(self).__name__)


class Partition(Firewall):
    name = "partition"
    targets = (*MINORITY, "servers", "client")
    variants = ("both-ways", "outgoing", "incoming", "one-link", "rpc-port")

    @property
    def isolates(self) -> bool:
        return self.variant == "both-ways"

    def matches(self) -> list[str]:
        outgoing, incoming = super().matches()
        peer = [self.rng.choice([agent for agent in self.others if agent.is_server] or self.others)]
        return {
            "both-ways": [outgoing, incoming],
            "outgoing": [outgoing],
            "incoming": [incoming],
            "one-link": [between(self.agents, peer), between(peer, self.agents)],
            "rpc-port": [f"{incoming} tcp dport 8300", f"{outgoing} tcp sport 8300"],
        }[self.variant]

    def symptoms(self) -> set[str]:
        if self.variant == "rpc-port" and not self.hits_servers:
            return set()
        return {"server_down", "server_unreachable", "peer_unreachable", "no_servers", "clients_failed"}

    def verify(self) -> None:
        if self.variant == "both-ways":
            self.expect_others_to_work()


class Loss(Firewall):
    """Its variants are the percentages of lost packets."""

    name = "loss"
    targets = ("leader", "client", "agents")
    variants = ("5", "15", "40")

    def matches(self) -> list[str]:
        everywhere = self.cluster.agents
        ways = between(self.agents, everywhere), between(everywhere, self.agents)
        return [f"{way} numgen random mod 100 < {self.variant}" for way in ways]

    def symptoms(self) -> set[str]:
        return {"packet_loss"} if int(self.variant) > 10 else set()


class PowerCut(Firewall):
    """The process dies, and its peers are not told that its connections have ended."""

    name = "power-cut"
    targets = (*MINORITY, "client")
    silences = True
    isolates = True

    def start(self) -> None:
        super().start()
        for agent in self.agents:
            agent.hold()

    def verify(self) -> None:
        self.expect_others_to_work()

    def stop(self) -> None:
        super().stop()
        for agent in self.agents:
            agent.release()
