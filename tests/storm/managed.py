"""Sets agents up with `curule cluster init`, `invite` and `join`."""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from agent import Agent
from api import Api, require

CERTIFICATE_SECONDS = 60


def configuration(by_hand: dict[str, Any], home: Path) -> dict[str, Any]:
    """Leaves out what the cluster brings itself. HTTPS keeps its files."""
    brought = ("auto_encrypt", "bootstrap_expect", "encrypt", "retry_join")
    config = {key: value for key, value in by_hand.items() if key not in brought}
    files = {"cert_file": "dc1-server-consul-0.pem", "key_file": "dc1-server-consul-0-key.pem"}
    config["tls"] = {"https": {key: str(home / name) for key, name in files.items()}}

    # Servers run the external checks, which need more than an agent's own token.
    tokens = config["acl"]["tokens"]
    del tokens["dns"]
    if not config.get("server"):
        del tokens["agent"]
    return config


def set_up(agent: Agent, *words: str, environment: Mapping[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    place = [f"-node={agent.name}", f"-bind={agent.address}", f"-data-dir={agent.data}", f"-config-dir={agent.etc}"]
    command = [str(agent.binary), "cluster", words[0], *place, *words[1:]]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def token_file(agent: Agent) -> Path:
    return agent.folder / "admin.token"


def init_words(agent: Agent) -> list[str]:
    return ["init", f"-token-out={token_file(agent)}", f"-certificate-ttl={CERTIFICATE_SECONDS}s"]


def must_set_up(agent: Agent, *words: str) -> None:
    done = set_up(agent, *words)
    require(done.returncode == 0, f"{agent.name}: cluster {words[0]}: {done.stderr.strip()}")


def invite(api: Api, **terms: object) -> str:
    invitation: str = api.must("POST", "operator/cluster/invite", terms).json()["Invitation"]
    return invitation


def shared_keys(agent: Agent) -> set[str]:
    """The root and the gossip key that the agent has stored."""
    grant = json.loads((agent.data / "identity/grant.json").read_text())["Grant"]
    return {grant["Root"], grant["Gossip"]["Primary"]}


def require_settled(api: Api) -> None:
    status = api.get("operator/cluster")
    behind = [member["Node"] for member in status["Members"] if member["Running"] and not member["Current"]]
    require(not status["Rotating"] and not behind, f"the rotation goes on, and waits for {behind}")
