"""Each suite fails if an agent panics or ends by itself, and passes otherwise. The binary is in CURULE_BINARY."""

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from harness.namespaces import NAMESPACES

HERE = Path(__file__).resolve().parent
TESTS = HERE.parents[1]
ISOLATED = [*NAMESPACES, "sh", "-c", 'ip link set lo up && "$@"; exit', "sh"]
BINARY_VARIABLES = ("CURULE_BINARY", "CURULE_BIN", "CONSUL_BINARY", "OTHER_BINARY", "START_OTHER")
MESSAGES = {"none": "", "panic": "panicked at planted.rs", "exit": "has ended by itself"}

# The functions of `launchers.py`, with the folders that they import from.
LAUNCHERS = {
    "ui": "ui",
    "moving": "moving",
    "rolling": "upgrades",
    "migration": "upgrades",
    "storm": "storm",
    "twin": "twin",
    "pairs": "twin",
    "everyday": "everyday",
    "soak": "soak",
    "arm": "platforms upgrades",
    "windows": "platforms upgrades",
    "bad_disk": "python/bad_disk",
    "proxyless": "python/proxyless",
    "libraries": "python/proxyless/libraries",
}
PAGE = """
. "$REPOSITORY/tests/manual/functions.sh"
start_agent
[ "$1" != exit ] || { kill -9 $! && wait; }
"""


class Suites(unittest.TestCase):
    def setUp(self) -> None:
        if subprocess.run([*ISOLATED, "true"], capture_output=True).returncode:
            self.skipTest("it needs root or user namespaces, and `ip`")

    def run_with(self, fault: str, command: list[str], folders: str) -> subprocess.CompletedProcess[str]:
        home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copy(HERE / "planted.sh", home / "curule")
        real = os.path.abspath(os.environ["CURULE_BINARY"])
        (home / "settings").write_text(f"REAL={shlex.quote(real)} FAULT={fault}\n")

        environment = dict.fromkeys(BINARY_VARIABLES, str(home / "curule")) | {
            "PATH": f"{home}:{os.environ['PATH']}:/usr/sbin",
            "PYTHONPATH": ":".join(str(TESTS / folder) for folder in [*folders.split(), ""]),
            "REPOSITORY": str(TESTS.parent),
            "TMPDIR": str(home),
        }
        words = [*ISOLATED, *command, fault]
        return subprocess.run(words, cwd=home, env=environment, capture_output=True, text=True, timeout=300)

    def check(self, command: list[str], folders: str = "") -> None:
        for fault, message in MESSAGES.items():
            with self.subTest(command[-1], fault=fault):
                done = self.run_with(fault, command, folders)
                self.assertEqual(done.returncode, 1 if message else 0, done.stdout + done.stderr)
                self.assertIn(message, done.stdout + done.stderr)

    def test_the_python_suites(self) -> None:
        for name, folders in LAUNCHERS.items():
            self.check([sys.executable, "-B", str(HERE / "launchers.py"), name], folders)

    @unittest.skipUnless(os.access("/dev/net/tun", os.W_OK), "it needs /dev/net/tun")
    def test_the_elections(self) -> None:
        self.check([sys.executable, "-B", str(HERE / "launchers.py"), "elections"], "elections")

    def test_the_manual(self) -> None:
        self.check(["bash", "-c", PAGE, "page"])
        self.check(["bash", "-c", PAGE + "stop_all; start_agent", "page with a restart"])
