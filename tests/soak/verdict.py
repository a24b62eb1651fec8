"""What must hold once the churn has ended."""

from collections.abc import Iterable, Iterator

from churn import APPLICATIONS, Instance
from deployment import Agent, Deployment


def differences(deployment: Deployment, live: list[Instance]) -> Iterator[str]:
    first = deployment.servers[0]
    names = [agent.name for agent in deployment.running()]

    for agent in deployment.running():
        expected = ["spot"] if agent in deployment.short_lived else [one.id for one in live if one.agent is agent]
        yield from _of_agent(agent, expected, deployment.servers)
        yield from _compare(f"members at {agent.name}", (one["Name"] for one in agent.get("agent/members")), names)

    for name in APPLICATIONS:
        for mode in ("stale", "cached"):
            found = _healthy(deployment.clients[0], name, mode, deployment.reader)
            yield from _compare(f"{name}?{mode}", found, _healthy(first, name, "consistent", deployment.reader))

    yield from _compare("nodes", (node["Node"] for node in first.get("catalog/nodes")), names)
    yield from _compare("sessions", (session["ID"] for session in first.get("session/list")), [])
    yield from _compare("locks", first.get("kv/locks/?keys") or [], [])


def _of_agent(agent: Agent, expected: list[str], servers: list[Agent]) -> Iterator[str]:
    services = list(agent.get("agent/services"))
    checks = [f"{key} {check['Status']}" for key, check in agent.get("agent/checks").items()]
    yield from _compare(f"services of {agent.name}", (key.removesuffix("-sidecar-proxy") for key in services), expected)

    for server in servers:
        place = f"of {agent.name} at {server.name}"
        node = server.get(f"catalog/node/{agent.name}?stale") or {"Services": {}}
        yield from _compare(f"services {place}", node["Services"].keys() - {"consul"}, services)

        listed = (f"{check['CheckID']} {check['Status']}" for check in server.get(f"health/node/{agent.name}?stale"))
        yield from _compare(f"checks {place}", listed, [*checks, "serfHealth passing"])


def _healthy(agent: Agent, name: str, mode: str, token: str) -> list[str]:
    rows = agent.get(f"health/service/{name}?passing&{mode}", token)
    return [f"{row['Node']['Node']}/{row['Service']['ID']}" for row in rows]


def _compare(what: str, found: Iterable[str], expected: Iterable[str]) -> Iterator[str]:
    present = set(found)
    for item in sorted(present ^ set(expected)):
        yield f"{what}: {item} is {'left over' if item in present else 'missing'}"
