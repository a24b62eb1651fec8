"""`doctor` names a fault while it lasts, and is silent on a healthy cluster."""

from collections.abc import Sequence, Set
from functools import partial
from typing import Any

from agent import Agent
from api import RECOVERY_TOKEN, require
from cluster import Cluster

PATH = "operator/doctor"
TIMEOUT = 20
# A client agent takes its findings out of gossip at its next round.
SILENT_AFTER = 90


def report(agent: Agent) -> Any:
    """Without servers, only the recovery token works."""
    reply = agent.api.send("GET", PATH, timeout=TIMEOUT)
    return (reply if reply.status == 200 else agent.api.must("GET", PATH, token=RECOVERY_TOKEN, timeout=TIMEOUT)).json()


def names(symptoms: Set[str], asked: Sequence[Agent]) -> None:
    """One of these agents must report one of these codes."""
    found: set[str] = set()
    for agent in asked:
        found.update(finding["Code"] for finding in report(agent)["Findings"])
        if found & symptoms:
            break
    require(found & symptoms, f"it reports {sorted(found)}, but none of {sorted(symptoms)}")


def is_silent(agent: Agent) -> None:
    found = report(agent)
    findings = [f"{finding['Code']} {finding['Node']}: {finding['Cause']}" for finding in found["Findings"]]
    require(found["Status"] == "ok", f"{agent.name} reports {findings or found['Unchecked']}")


def expect_silence(cluster: Cluster) -> None:
    attempts = (partial(is_silent, agent) for agent in cluster.agents)
    cluster.expect("doctor is silent", *attempts, seconds=SILENT_AFTER)
