"""Records the log of a managed cluster, which has the commands that `record.py` cannot cause.

`crates/disk/tests/recorded_logs` replays it from the cluster's first state. Its keys and tokens were made for this run.
"""

import argparse
import json
import re
import subprocess
import sys
import tarfile
import tempfile
import urllib.request
from contextlib import ExitStack
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1]))

from agent import wait_until
from harness.processes import Process

SERVER = "127.0.22.1"


class Cluster:
    def __init__(self, binary: str, home: Path, agents: ExitStack) -> None:
        self.binary = binary
        self.home = home
        self.agents = agents
        self.states = home / "s1/data/states"

    def run(self, *words: str) -> str:
        return subprocess.check_output([self.binary, *words], cwd=self.home, text=True, timeout=60).strip()

    def order(self, group: str, command: str, *words: str) -> str:
        return self.run(group, command, f"-http-addr={SERVER}:8500", "-token-file=admin.token", *words)

    def start(self, name: str, address: str, command: str, *words: str) -> Process:
        self.run("cluster", command, f"-node={name}", f"-bind={address}", f"-config-dir={name}", f"-data-dir={name}/data", *words)
        arguments = [self.binary, "agent", f"-config-dir={name}", f"-client={address}"]
        agent = Process(arguments, self.home / f"{name}.log", cwd=self.home)
        self.agents.callback(agent.close)
        return agent

    def get(self, path: str) -> Any:
        headers = {"X-Consul-Token": (self.home / "admin.token").read_text().strip()}
        try:
            with urllib.request.urlopen(urllib.request.Request(f"http://{SERVER}:8500/v1/{path}", headers=headers), timeout=10) as answer:
                return json.load(answer)
        except OSError:
            return None

    def save_when(self, *names: str) -> None:
        """Saves the state once exactly these members are listed, and run with the current keys."""

        def has_settled() -> bool:
            members = (self.get("operator/cluster") or {}).get("Members", [])
            return {member["Node"]: member["Running"] and member["Current"] for member in members} == dict.fromkeys(names, True)

        wait_until(f"the members are {names}", has_settled)
        self.states.mkdir(exist_ok=True)
        self.order("snapshot", "save", str(self.states / f"{len(list(self.states.iterdir())):03}.snap"))


def live(cluster: Cluster) -> None:
    cluster.start("s1", SERVER, "init", "-token-out=admin.token", "-certificate-ttl=20s")
    level = re.findall(r"feature level (\d+)", cluster.run("version"))[0]
    wait_until("it has its feature level", lambda: f"is now {level}" in (cluster.home / "s1.log").read_text())
    cluster.save_when("s1")

    cluster.order("cluster", "invite", "-server")
    cluster.order("cluster", "invite", "-revoke", re.findall(r"\b[0-9a-f]{12}\b", cluster.order("cluster", "invite", "-list"))[0])
    cluster.start("c1", "127.0.22.2", "join", cluster.order("cluster", "invite", "-service=db"))
    group = cluster.order("cluster", "invite", "-group=web", "-node-prefix=web-", "-service=web", "-uses=0", "-forget-after=8s")
    web = cluster.start("web-1", "127.0.22.3", "join", group)
    cluster.save_when("s1", "c1", "web-1")

    # The leader replaces a member's token that is deleted.
    accessor = next(token["AccessorID"] for token in cluster.get("acl/tokens") if "c1" in token["Description"])
    cluster.run("acl", "token", "delete", f"-http-addr={SERVER}:8500", "-token-file=admin.token", f"-accessor-id={accessor}")
    cluster.order("cluster", "permissions", "-add-service=api", "-remove-service=db", "c1")
    cluster.order("cluster", "permissions", "-group=web", "-add-service=cache")
    cluster.order("cluster", "rotate")
    cluster.save_when("s1", "c1", "web-1")

    retired = cluster.start("c2", "127.0.22.4", "join", cluster.order("cluster", "invite"))
    cluster.save_when("s1", "c1", "c2", "web-1")
    retired.kill()
    cluster.order("cluster", "retire", "c2")

    web.kill()
    cluster.save_when("s1", "c1")
    cluster.order("cluster", "expel", "c1")
    cluster.save_when("s1")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("output", help="a .tar.gz file")
    options = parser.parse_args()

    with tempfile.TemporaryDirectory() as home:
        with ExitStack() as agents:
            live(Cluster(str(Path(options.binary).resolve()), Path(home), agents))

        with tarfile.open(options.output, "w:gz") as output:
            for name in ("node-id", "raft", "states"):
                output.add(Path(home, "s1/data", name), name, filter=lambda file: None if file.name.endswith("reserve") else file)


if __name__ == "__main__":
    main()
