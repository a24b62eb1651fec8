"""A program under `curule services run`. Consul lacks that command, so there a script does what its users do."""

import json
import shlex

from harness.processes import Words
from rig.agents import Agent
from rig.site import Site

# The default of `services run`.
INTERVAL = 2
# It deregisters first, and gives the clients a moment.
SCRIPT = """
{consul} services register {definition} || exit
{program} &
program=$!
trap '{consul} services deregister {definition}; sleep 1; kill $program' TERM
wait
wait
"""


def wrap(site: Site, agent: Agent, port: int, program: Words) -> Words:
    """A command that runs the program as an instance of `web`, with a check of the address that clients get."""
    service_id = f"web-{port}"
    if not site.is_consul:
        flags = ["-name=web", f"-id={service_id}", f"-port={port}", "-check=/health"]
        return [site.binary, "services", "run", *flags, "--", *program]

    check = {"http": f"http://{agent.host.address}:{port}/health", "interval": f"{INTERVAL}s"}
    service = {"name": "web", "id": service_id, "port": port, "check": check}
    definition = agent.host.write(f"{service_id}.json", json.dumps({"service": service}))

    consul = shlex.quote(str(site.binary))
    script = SCRIPT.format(consul=consul, definition=definition.name, program=shlex.join(map(str, program)))
    return ["sh", agent.host.write(f"{service_id}.sh", script)]
