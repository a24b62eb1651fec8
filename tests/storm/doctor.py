"""`doctor` names a fault while it lasts, and is silent on a healthy cluster."""

from collections.abc import Sequence, Set
from functools import partial
from typing import Any

from agent import Agent
from api import RECOVERY_TOKEN, require
from cluster import Cluster
from history import say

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


def is_excused(finding: Any, starved: Set[str]) -> bool:
    """An agent without CPU time is right to report late checks. Only the text tells that from a lack of files."""
    code, cause = finding["Code"], finding["Cause"]
    if code == "clients_report" and cause.startswith("checks_late "):
        # Gossip lacks the reason, but each client agent is also asked itself.
        return set(cause.rpartition(": ")[2].split(", ")) <= starved
    return code == "checks_late" and "the process is busy" in cause and finding["Node"] in starved


def complaints(found: Any, starved: Set[str]) -> list[str]:
    if found["Status"] != "ok" and not found["Findings"]:
        return [f"{found['Status']}: {found['Unchecked']}"]

    findings = [finding for finding in found["Findings"] if not is_excused(finding, starved)]
    return [*(f"{one['Code']} {one['Node']}: {one['Cause']}" for one in findings), *map(str, found["Unchecked"])]


def is_silent(cluster: Cluster, agent: Agent) -> None:
    found = report(agent)
    wrong = complaints(found, cluster.starved_nodes())
    require(not wrong, f"{agent.name} reports {wrong}")

    for finding in found["Findings"]:
        say(f"a busy machine excuses a finding at {agent.name}: {finding['Cause']}")


def expect_silence(cluster: Cluster) -> None:
    attempts = (partial(is_silent, cluster, agent) for agent in cluster.agents)
    cluster.expect("doctor is silent", *attempts, seconds=SILENT_AFTER)
