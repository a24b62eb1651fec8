"""The Windows binary under Wine, alone and as a client of Linux servers."""

import codecs
import json
import os
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path

import consul
from agent import TOKEN, Agent, wait_until
from harness.processes import Process

LINUX, WINDOWS = os.environ["CURULE_BINARY"], os.environ["START_OTHER"]
WINE = str(Path(__file__).with_name("wine.sh"))
WITH_TOKEN = {"CONSUL_HTTP_TOKEN": TOKEN}
GOSSIP_KEY = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="


def windows_path(path):
    return "Z:" + str(path).replace("/", "\\")


EXE = windows_path(os.environ["OTHER_BINARY"])


def setUpModule():
    # Its server must be in this network namespace, and must outlive each program.
    os.environ["WINEPREFIX"] = unittest.enterModuleContext(tempfile.TemporaryDirectory())
    subprocess.run([WINE, "cmd", "/c", "exit"], check=True, stderr=subprocess.DEVNULL)
    subprocess.run(["wineserver", "--wait"], check=True)
    subprocess.run(["wineserver", "--persistent"], check=True)
    unittest.addModuleCleanup(subprocess.run, ["wineserver", "--kill"])
    subprocess.run([WINE, "wineboot"], check=True, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def run(*words):
    done = subprocess.run(
        words, env=os.environ | WITH_TOKEN, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120
    )
    return done.returncode, done.stdout.decode(errors="replace")


def dig(*words):
    return run("dig", "@127.0.0.1", "-p", "8600", "+short", "+tries=1", *words)[1]


def is_running(mark):
    """Whether a `curule.exe watch` has this argument."""
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = file.read_bytes().split(b"\0")
        except OSError:
            continue
        if words[0].endswith(b"curule.exe") and words[1] == b"watch" and mark.encode() in words:
            return True
    return False


class Case(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="Zoë and ")))

    def start(self, *words, log):
        process = Process([WINDOWS, *words], log, env=os.environ | WITH_TOKEN)
        self.addCleanup(process.close)
        return process


class Alone(Case):
    def test_the_example_of_the_readme(self):
        agent = Agent(self.home, "dev", "127.0.0.1")
        self.start("agent", "-dev", log=agent.log)
        wait_until("it leads", lambda: agent.get("status/leader"))
        web = {"Name": "web", "Port": 8500, "Check": {"TCP": "127.0.0.1:8500", "Interval": "1s"}}
        self.assertTrue(agent.put("agent/service/register", web))
        wait_until("DNS has it", lambda: "8500" in dig("web.service.consul", "SRV"))
        _, instances = consul.Consul().health.service("web", passing=True)
        self.assertEqual([(one["Node"]["Address"], one["Service"]["Port"]) for one in instances], [("127.0.0.1", 8500)])

        host = agent.get("agent/host")
        self.assertEqual((host["Host"]["os"], host["Errors"]), ("windows", None))
        self.assertGreater(min(host["Memory"]["total"], host["Disk"]["total"], len(host["CPU"])), 0)
        code, text = run(
            WINDOWS,
            "agent",
            "-dev",
            "-serf-lan-port=1301",
            "-serf-wan-port=1302",
            "-server-port=1300",
            "-grpc-port=-1",
            "-grpc-tls-port=-1",
            "-dns-port=-1",
        )
        self.assertEqual(code, 1)
        self.assertIn("127.0.0.1:8500", text)

    def test_a_udp_check_tells_an_answer_from_a_closed_port(self):
        agent = Agent(self.home, "dev", "127.0.0.1")
        self.start("agent", "-dev", log=agent.log)
        wait_until("it leads", lambda: agent.get("status/leader"))
        server = self.enterContext(socket.socket(type=socket.SOCK_DGRAM))
        server.bind(("127.0.0.1", 0))
        server.settimeout(60)
        for name, port, timeout in [("open", server.getsockname()[1], "1h"), ("closed", 1, "1s")]:
            check = {"Name": name, "UDP": f"127.0.0.1:{port}", "Interval": "1s", "Timeout": timeout}
            self.assertTrue(agent.put("agent/check/register", check))
        server.sendto(b"a long answer", server.recvfrom(1)[1])
        wait_until("both have run", lambda: all(check["Output"] for check in agent.get("agent/checks").values()))
        statuses = {name: check["Status"] for name, check in agent.get("agent/checks").items()}
        self.assertEqual(statuses, {"open": "passing", "closed": "critical"})

    def test_checks_find_what_go_finds(self):
        agent = Agent(self.home, "dev", "127.0.0.1")
        self.start("agent", "-dev", "-enable-script-checks", log=agent.log)
        wait_until("it leads", lambda: agent.get("status/leader"))
        (self.home / "probe.cmd").write_text("@echo fine\r\n")
        for name, kind in [
            ("any address", {"TCP": "0.0.0.0:8500"}),
            ("any address of IPv6", {"HTTP": "http://[::]:8500/v1/status/leader"}),
            ("no extension", {"Args": [windows_path(self.home / "probe")]}),
        ]:
            self.assertTrue(agent.put("agent/check/register", {"Name": name, "Interval": "1s"} | kind))
        wait_until("all have run", lambda: all(check["Output"] for check in agent.get("agent/checks").values()))
        self.assertEqual([check["Status"] for check in agent.get("agent/checks").values()], ["passing"] * 3)

    def test_a_missing_program_is_refused_before_its_service_is_registered(self):
        code, text = run(WINDOWS, "services", "run", "-name=web", "--", "no-such-program")
        self.assertEqual(code, 1, text)
        self.assertIn("executable file not found", text)
        # No agent runs, so an attempt to register would be reported.
        self.assertNotIn("Cannot update service", text)

    def test_what_windows_lacks_is_refused(self):
        data = self.home / "data"
        for words, expected in [
            (["agent", "-server", "-bind=127.0.0.1", f"-data-dir={windows_path(data)}"], "servers are"),
            (["agent", "-dev", "-syslog"], "syslog is"),
            (["agent", "-dev", '-hcl=addresses { http = "unix://http.sock" }'], "Unix sockets are"),
        ]:
            code, text = run(WINDOWS, *words)
            self.assertEqual(code, 1, text)
            self.assertIn(f"{expected} not supported yet on Windows", text)
        self.assertFalse((data / "node-id").exists())


class WithLinuxServers(Case):
    @classmethod
    def setUpClass(cls):
        home = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        config = {"server": True, "bootstrap_expect": 3, "retry_join": ["127.0.0.2"], "retry_interval": "1s"}
        # Wine binds each UDP socket to all addresses, so the servers need other ports.
        config["ports"] = {"serf_lan": 9301, "dns": -1}
        cls.servers = [Agent(home, f"s{at}", f"127.0.0.{at}", encrypt=GOSSIP_KEY, **config) for at in (2, 3, 4)]
        for server in cls.servers:
            server.launch(LINUX)
            cls.addClassCleanup(server.kill)
        wait_until("there is a leader", lambda: cls.servers[0].put("kv/ready", b""))

    def setUp(self):
        super().setUp()
        self.client = Agent(self.home, self._testMethodName.replace("_", "-"), "127.0.0.1")
        self.config = self.home / "consul.d"
        self.config.mkdir()
        text = f"""
            node_name = "{self.client.name}"
            data_dir = {json.dumps(windows_path(self.client.data), ensure_ascii=False)}
            log_file = {json.dumps(windows_path(self.home / "agent.log"), ensure_ascii=False)}
            bind_addr = "127.0.0.1"
            client_addr = "127.0.0.1"
            retry_join = ["127.0.0.2:9301"]
            encrypt = "{GOSSIP_KEY}"
            enable_script_checks = true
            acl {{ enabled = true default_policy = "deny" tokens {{ default = "{TOKEN}" }} }}
        """
        # As Notepad and PowerShell 5 write it.
        (self.config / "AGENT.HCL").write_bytes(codecs.BOM_UTF16_LE + text.replace("\n", "\r\n").encode("utf-16-le"))

    def start_client(self):
        process = self.start("agent", f"-config-dir={windows_path(self.config)}\\", log=self.client.log)
        wait_until("it has joined", lambda: self.client.get("kv/ready") or process.has_ended())
        self.assertFalse(process.has_ended(), self.client.log.read_text())
        return process

    def statuses(self):
        checks = self.servers[0].get(f"health/node/{self.client.name}") or []
        return {check["CheckID"]: (check["Status"], check["Output"].strip()) for check in checks}

    def member_status(self):
        return next(one["Status"] for one in self.servers[0].get("agent/members") if one["Name"] == self.client.name)

    def test_registrations_are_checked_and_survive_a_crash(self):
        process = self.start_client()
        checks = [
            {"CheckID": "tcp", "TCP": "127.0.0.1:8500", "Interval": "1s"},
            {"CheckID": "http", "HTTP": "http://127.0.0.2:8500/v1/status/leader", "Interval": "1s"},
            {"CheckID": "script", "Args": ["cmd", "/c", "echo slow&& exit 1"], "Interval": "1s"},
            {"CheckID": "ttl", "TTL": "1h"},
        ]
        self.assertTrue(self.client.put("agent/service/register", {"Name": "db", "Port": 1433, "Checks": checks}))
        self.assertTrue(self.client.put("agent/check/pass/ttl?note=fine"))
        for _ in range(2):
            wait_until("DNS has it", lambda: "1433" in dig("db.service.consul", "SRV"))
            self.assertIn("127.0.0.1", dig("+tcp", "db.service.consul"))
            self.assertEqual(
                [self.statuses()[name] for name in ("script", "ttl")], [("warning", "slow"), ("passing", "fine")]
            )
            process.close()
            process = self.start_client()
            self.assertEqual(sorted(self.client.get("agent/checks")), ["http", "script", "tcp", "ttl"])
        # Wine turns access lists into modes. It gives the group what the owner has.
        files = [
            self.client.data,
            self.client.data / "node-id",
            self.client.data / "serf/local.keyring",
            *self.client.data.glob("services/*"),
        ]
        self.assertEqual([file.stat().st_mode & 0o007 for file in files], [0, 0, 0, 0])
        self.assertIn("Consul agent running!", (self.home / "agent.log").read_text())

    def test_a_timeout_ends_the_children_of_a_script(self):
        self.start_client()
        script = self.home / "check.cmd"
        script.write_text(f'@"{EXE}" watch -type key -key grandchild hostname\r\n')
        check = {"Name": "hang", "Args": [windows_path(script)], "Interval": "2s", "Timeout": "10s"}
        self.assertTrue(self.client.put("agent/check/register", check))
        wait_until("the script has a child", lambda: is_running("grandchild"))
        wait_until("it has timed out", lambda: "Timed out" in self.statuses().get("hang", ("", ""))[1])
        self.assertTrue(self.client.put("agent/check/deregister/hang"))
        wait_until("its children are gone", lambda: not is_running("grandchild"))

    def test_the_command_line(self):
        self.start_client()
        self.assertEqual(run(WINDOWS, "kv", "put", "größe", "zwölf")[0], 0)
        self.assertEqual(run(LINUX, "kv", "get", "größe"), (0, "zwölf\n"))
        self.assertIn("Usage: curule ", run(WINDOWS, "-help")[1])
        archive = self.home / "backup.snap"
        for action in ["save", "save", "inspect"]:
            code, text = run(WINDOWS, "snapshot", action, windows_path(archive))
            self.assertEqual(code, 0, text)
        self.assertEqual(archive.stat().st_mode & 0o007, 0)
        self.assertEqual(run(WINDOWS, "lock", "job", 'echo "held" %CONSUL_LOCK_HELD%'), (0, '"held" true\r\n'))

    def test_a_program_ends_with_its_lock(self):
        self.start_client()
        for name in ["lost", "killed"]:
            lock = self.start("lock", name, f'"{EXE}" watch -type key -key {name} hostname', log=self.home / "lock.log")
            wait_until("the program runs", lambda mark=name: is_running(mark))
            if name == "lost":
                lock.may_end = True
                self.assertTrue(self.client.put(f"session/destroy/{self.client.get('kv/lost/.lock')[0]['Session']}"))
            else:
                lock.kill()
            wait_until("the program is gone", lambda mark=name: not is_running(mark))

    def test_the_agent_runs_as_a_service(self):
        checks = [
            {"id": name, "name": name, "os_service": name, "interval": "1s"} for name in ("consul", "idle", "none")
        ]
        (self.config / "checks.json").write_bytes(codecs.BOM_UTF8 + json.dumps({"checks": checks}).encode())
        for name in ["consul", "idle"]:
            line = f'"{EXE}" agent -config-dir "{windows_path(self.config)}"'
            self.assertEqual(run(WINE, "sc", "create", name, "binPath=", line)[0], 0)
        self.addCleanup(run, WINE, "sc", "stop", "consul")
        self.assertEqual(run(WINE, "sc", "start", "consul")[0], 0)
        expected = {
            "consul": ("passing", 'Service "consul" is healthy'),
            "idle": ("critical", "service status: inactive - OS Service unhealthy"),
            "none": ("critical", "service status: not installed - OS Service unhealthy"),
        }
        wait_until("the checks have run", lambda: expected.items() <= self.statuses().items())
        self.assertEqual(run(WINE, "sc", "stop", "consul")[0], 0)
        left = 3
        wait_until("it has left", lambda: self.member_status() == left)
        wait_until("it has ended", lambda: "Exit code: code=0" in (self.home / "agent.log").read_text())
