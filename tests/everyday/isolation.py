"""Runs a scenario in its own user, network, PID and mount namespaces. No process outlives them."""

import json
import os
import subprocess
import sys
from pathlib import Path

from counts import Counts
from harness.namespaces import NAMESPACES

# A run ends with this program, even after a SIGKILL.
LEASH = ["setpriv", "--pdeathsig=KILL"]
# The shell stays as the first process, and collects orphans.
INIT = ["sh", "-c", '"$@"; exit', "sh"]
PLAY = Path(__file__).with_name("play.py")
SECONDS_MAX = 600

SEARCH_PATH = os.environ.get("PATH", os.defpath) + ":/usr/sbin:/sbin"


def play(scenario: str, binary: Path, home: Path) -> Counts:
    home.mkdir()
    command: list[str | Path] = [*LEASH, *NAMESPACES, *INIT, sys.executable, "-u", PLAY, scenario, binary, home]

    # No proxy, token or address of the user's own agent may get in.
    environment = {"PATH": SEARCH_PATH, "HOME": "/run", "PYTHONDONTWRITEBYTECODE": "1"}
    if libraries := os.environ.get("LD_LIBRARY_PATH"):
        environment["LD_LIBRARY_PATH"] = libraries

    journal = home / "journal.txt"
    with journal.open("w") as output:
        try:
            subprocess.run(command, env=environment, stdout=output, stderr=output, timeout=SECONDS_MAX, check=False)
        except subprocess.TimeoutExpired:
            return Counts(faults=[f"the run has not ended within {SECONDS_MAX} s"])

    result = home / "counts.json"
    if not result.exists():
        return Counts(faults=["the test itself has failed", *journal.read_text().splitlines()[-3:]])
    return Counts(**json.loads(result.read_text()))
