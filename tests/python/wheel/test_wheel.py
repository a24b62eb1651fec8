"""Builds the wheel from CURULE_BINARY, installs it outside of the checkout, and uses it there."""

import json
import os
import shutil
import socket
import subprocess
import sys
import sysconfig
import tempfile
import unittest
import venv
from pathlib import Path

from harness.waiting import Wait

ROOT = Path(__file__).resolve().parents[3]


class Wheel(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.home = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.home)
        venv.create(cls.home / "venv", symlinks=True)
        cls.python = cls.home / "venv/bin/python"

        # pip, hatchling, pytest and py-consul come from this environment, so nothing is downloaded.
        cls.environment = {
            "PYTHONPATH": sysconfig.get_path("purelib"),
            "CURULE_WHEEL_BINARY": os.environ["CURULE_BINARY"],
        }
        cls.install()

    @classmethod
    def install(cls, *flags):
        pip = [cls.python, "-B", "-m", "pip", "install", "--quiet", "--no-index", "--no-cache-dir"]
        subprocess.run([*pip, "--no-build-isolation", *flags, ROOT], env=cls.environment, check=True, stdout=sys.stderr)

    def run_python(self, *arguments, **variables):
        environment = self.environment | variables
        return subprocess.run(
            [self.python, *arguments], env=environment, cwd=self.home, capture_output=True, text=True, timeout=300
        )

    def test_the_examples_pass_side_by_side_and_ignore_the_users_own_cluster(self):
        shutil.copytree(ROOT / "examples/python", self.home / "examples")
        done = self.run_python(
            "-m", "pytest", "-n", "3", "examples", CONSUL_HTTP_ADDR="127.0.0.1:1", CONSUL_HTTP_SSL="true"
        )
        self.assertIn("4 passed", done.stdout, done.stderr)

    def test_each_agent_replaces_the_users_variables_while_it_runs(self):
        program = """
import curule, os, urllib.request
show = lambda: print(sorted(item for item in os.environ.items() if item[0].startswith("CONSUL_")))
with curule.dev_agent() as agent:
    assert os.environ.pop("CONSUL_HTTP_ADDR") == f"{agent.host}:{agent.port}"
    urllib.request.urlopen(agent.url + "/v1/status/leader")
    show()
show()
"""
        own = {"CONSUL_HTTP_ADDR": "127.0.0.1:1", "CONSUL_NAMESPACE": "a"}
        done = self.run_python("-c", program, http_proxy="http://127.0.0.1:1", **own)
        self.assertEqual(done.stdout, f"[]\n{sorted(own.items())}\n", done.stderr)

    def test_monkeypatch_leaves_later_tests_the_users_variables(self) -> None:
        (self.home / "test_patches.py").write_text("""
import os
def test_patches(monkeypatch, curule):
    monkeypatch.setenv("CONSUL_HTTP_ADDR", "127.0.0.1:2")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "patched")
def test_later():
    assert (os.environ.get("CONSUL_HTTP_ADDR"), os.environ.get("CONSUL_HTTP_TOKEN")) == (None, "own")
""")
        done = self.run_python("-m", "pytest", "test_patches.py", CONSUL_HTTP_TOKEN="own")
        self.assertIn("2 passed", done.stdout, done.stderr)

    def test_a_watch_handler_does_not_address_the_users_cluster(self) -> None:
        program = """
import curule, os
os.mkfifo("seen")
with curule.dev_agent('-hcl=watches = [{ type = "nodes", args = ["/bin/sh", "-c", "env >seen"] }]'):
    print(sorted({line for line in open("seen").read().splitlines() if line.startswith("CONSUL_HTTP")}))
"""
        done = self.run_python("-c", program, CONSUL_HTTP_ADDR="127.0.0.1:1", CONSUL_HTTP_TOKEN="secret")
        self.assertEqual(done.stdout, "['CONSUL_HTTP_ADDR=127.0.0.1:0']\n", done.stderr)

    def test_a_failed_test_shows_the_log(self):
        (self.home / "test_fails.py").write_text("def test_it(curule): assert False")
        self.assertIn("agent running", self.run_python("-m", "pytest", "test_fails.py").stdout)

    def test_a_failed_start_shows_the_log(self):
        done = self.run_python("-c", "import curule\nwith curule.dev_agent('-datacenter=a b'): pass")
        self.assertRegex(done.stderr, r"(?s)StartError.*==> .*datacenter")

    def test_a_disabled_listener_has_the_declared_types(self):
        program = "import curule\nwith curule.dev_agent('-http-port=-1', '-dns-port=-1') as agent: print(agent)"
        self.assertIn("host='', port=-1, dns_port=-1, url=''", self.run_python("-c", program).stdout)

    def test_each_printed_port_comes_with_its_host(self) -> None:
        addresses = '-hcl=addresses { dns = "127.0.0.2" grpc = "127.0.0.3" }'
        flags = ["-dev", "-free-ports", "-log-level=error", "-bind=127.0.0.4", "-advertise=127.0.0.5", addresses]
        agent = self.enterContext(
            subprocess.Popen([self.home / "venv/bin/curule", "agent", *flags], stdout=subprocess.PIPE)
        )
        self.addCleanup(agent.kill)

        assert agent.stdout
        told = json.loads(agent.stdout.readline())
        for prefix in ("", "dns_", "grpc_", "serf_lan_"):
            socket.create_connection((told[f"{prefix}host"], told[f"{prefix}port"])).close()

    def test_the_module_names_the_host_for_dns(self) -> None:
        program = """
import curule
with curule.dev_agent('-hcl=addresses { dns = "127.0.0.2" }') as agent:
    print(agent.host, agent.dns_host)
"""
        done = self.run_python("-c", program)
        self.assertEqual(done.stdout, "127.0.0.1 127.0.0.2\n", done.stderr)

    def test_it_works_from_a_target_directory(self):
        target = self.home / "target"
        self.install("--target", target)

        done = self.run_python("-c", "import curule; print(curule.binary())", PYTHONPATH=str(target))
        self.assertEqual(done.stdout, f"{target.resolve()}/bin/curule\n", done.stderr)

    def test_the_examples_survive_bad_days(self):
        tests = shutil.copy(Path(__file__).with_name("examples_on_bad_days.py"), self.home)
        path = f"{self.environment['PYTHONPATH']}:{ROOT}/examples/python"

        done = self.run_python("-B", "-m", "pytest", tests, PYTHONPATH=path)
        self.assertIn("4 passed", done.stdout, done.stderr)

    def test_the_agent_and_its_files_go_with_its_test_and_with_a_killed_runner(self):
        for end in ("raise KeyError", "os.kill(os.getpid(), 9)"):
            program = f"import curule, os\nwith curule.dev_agent() as agent:\n print(agent.port, flush=True)\n {end}"
            port = int(self.run_python("-c", program, TMPDIR=str(self.home)).stdout)
            Wait(30).until("the port is closed", lambda: is_closed(port))
            Wait(30).until("the log is gone", lambda: not any(self.home.glob("curule-*")))

    def test_the_agent_and_its_files_go_with_a_signal_to_the_runners_group(self) -> None:
        for signal in ("SIGHUP", "SIGTERM", "SIGKILL"):
            with self.subTest(signal):
                self.check_nothing_is_left(f"os.killpg(0, signal.{signal})")

    def test_a_forked_child_does_not_keep_the_agent_of_a_killed_runner(self) -> None:
        self.check_nothing_is_left("os.kill(os.getpid(), 9) if os.fork() else sys.stdin.read()")

    def check_nothing_is_left(self, end: str) -> None:
        """The runner has a process group of its own. Its standard input stays open until the check is over."""
        directory = Path(tempfile.mkdtemp(dir=self.home))
        program = f"""
import curule, os, signal, sys
signal.signal(signal.SIGHUP, signal.SIG_DFL)
with curule.dev_agent() as agent:
    print(agent.port, flush=True)
    {end}
"""
        with subprocess.Popen(
            [self.python, "-c", program],
            env=self.environment | {"TMPDIR": str(directory)},
            cwd=self.home,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            start_new_session=True,
        ) as runner:
            assert runner.stdout
            port = int(runner.stdout.readline())
            Wait(30).until("the port is closed", lambda: is_closed(port))
            Wait(30).until("the directory is gone", lambda: not any(directory.iterdir()))

    def test_an_agent_goes_with_a_runner_that_is_killed_during_its_start(self) -> None:
        directory = Path(tempfile.mkdtemp(dir=self.home))
        program = """
import curule, os
curule._first_line = lambda *_: os.kill(os.getpid(), 9)
with curule.dev_agent(): pass
"""
        self.assertEqual(self.run_python("-c", program, TMPDIR=str(directory)).returncode, -9)
        Wait(30).until("the directory is gone", lambda: not any(directory.iterdir()))


def is_closed(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0
