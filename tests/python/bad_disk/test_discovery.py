"""Lookups return only healthy instances while a client agent's disk is slow or full, and after the agent was killed.

Needs python-consul, strace, the binary in CURULE_BINARY, and network and mount namespaces of its own.
"""

import errno
import math
import os
import random
import socket
import struct
import subprocess
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import consul
from harness import logs
from harness.agents import LoopbackAgent
from harness.waiting import Wait

TTL_S = 5
# For a busy machine.
SLACK_S = 8
# By then, every lookup must show a change of an instance's health.
NOTICE_S = TTL_S + SLACK_S
PATIENCE_S = 60
SYNCS = "fsync,fdatasync"
# With -D, the process that is started becomes the agent, and can be killed.
SLOW_DISK = f"strace -D -f --seccomp-bpf -o /dev/null -e trace={SYNCS} -e inject={SYNCS}:delay_enter=200000"
FAILURES = (OSError, consul.ConsulException)

happens = Wait(PATIENCE_S, tolerated=FAILURES).happens


class Agent(LoopbackAgent):
    def __init__(self, home, name, address, **config):
        super().__init__(home, name, address, **config)
        self.up_since = math.inf
        self.data.mkdir()

    def client(self):
        return consul.Consul(host=self.address)

    def start(self, wrapper=""):
        self.launch(*wrapper.split(), os.environ["CURULE_BINARY"])
        assert happens(lambda: self.client().health.node(self.name)[1]), f"{self.name} has not started"
        self.up_since = time.monotonic()

    def kill(self):
        self.up_since = math.inf
        super().kill()

    def by_http(self):
        return {entry["Service"]["Address"] for entry in self.client().health.service("web", passing=True)[1]}

    def by_dns(self):
        query = struct.pack("!6H", 1, 0x100, 1, 0, 0, 1) + b"\3web\7service\6consul\0" + struct.pack("!2H", 1, 1)
        # Without EDNS, a reply has only a few of the instances.
        edns = struct.pack("!BHHIH", 0, 41, 4096, 0, 0)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.settimeout(SLACK_S)
            udp.sendto(query + edns, (self.address, 8600))
            reply = udp.recv(4096)
        if reply[3] & 15 not in (0, 3):
            raise OSError(f"response code {reply[3] & 15}")
        # With its compressed name, an A record has 16 bytes. The last four are the address.
        ends = (len(query) + 16 * (number + 1) for number in range(reply[7]))
        return {socket.inet_ntoa(reply[end - 4 : end]) for end in ends}


class Instance:
    """An instance of `web` at an address of its own, with an HTTP check or a TTL check."""

    def __init__(self, agent, kind, number):
        self.agent, self.kind, self.id, self.address = agent, kind, f"{kind}{number}", f"127.0.15.{number}"
        self.health, self.is_registered = "healthy", False
        # Whether lookups must return it, and since when.
        self.expected = (True, math.inf)

    def become(self, health):
        """`healthy`, `failing` (it says so), or `dead` (it says nothing)."""
        self.expected = (health == "healthy", time.monotonic())
        self.health = health

    def register(self):
        url = f"http://127.0.0.1:8080/{self.id}"
        check = consul.Check.ttl(f"{TTL_S}s") if self.kind == "ttl" else consul.Check.http(url, "1s", f"{TTL_S}s")
        assert self.agent.client().agent.service.register("web", self.id, self.address, 80, check=check)
        self.is_registered = True

    def deregister(self):
        self.is_registered = False
        self.agent.client().agent.service.deregister(self.id)

    def restart(self, health, delay):
        """The new process registers while the old one deregisters. It tries again if it finds itself missing."""
        self.expected, self.health = (True, math.inf), health
        old = threading.Timer(delay, self.deregister)
        old.start()
        self.register()
        old.join(PATIENCE_S)
        if self.id not in self.agent.client().agent.services():
            self.register()
        self.is_registered = True
        self.become(health)


class DiscoveryOnBadDisk(unittest.TestCase):
    def setUp(self):
        home = tempfile.TemporaryDirectory()
        self.addCleanup(home.cleanup)
        self.home, self.phase, self.problems = Path(home.name), "start", {}
        self.pool, self.has_ended = ThreadPoolExecutor(32), threading.Event()
        quick = {"raft_multiplier": 1}
        self.server = Agent(self.home, "server", "127.0.14.1", server=True, bootstrap=True, performance=quick)
        self.agent = Agent(self.home, "client", "127.0.14.2", retry_join=["127.0.14.1"], retry_interval="1s")
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=2m", "disk", self.agent.data], check=True)
        self.addCleanup(subprocess.run, ["umount", "--lazy", self.agent.data])
        self.addCleanup(self.server.kill)
        self.addCleanup(self.agent.kill)
        self.addCleanup(self.has_ended.set)
        self.http = [Instance(self.agent, "http", number) for number in range(1, 6)]
        self.ttl = [Instance(self.agent, "ttl", number) for number in range(6, 12)]
        self.instances = self.http + self.ttl
        self.lookups = {"HTTP": self.agent.by_http, "DNS": self.agent.by_dns, "HTTP at the server": self.server.by_http}
        self.last_lookups = dict.fromkeys(self.lookups, 0)
        self.loops = []
        self.serve_health()

    def serve_health(self):
        instances = {instance.id: instance for instance in self.http}

        class Health(BaseHTTPRequestHandler):
            def do_GET(self):
                if (health := instances[self.path[1:]].health) != "dead":
                    self.send_response(200 if health == "healthy" else 503)
                    self.end_headers()

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 8080), Health)
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def note(self, problem):
        """The test goes on after a problem, so that one run shows all of them."""
        self.problems.setdefault(problem, self.phase)

    def repeat(self, pause, step, *arguments, until=None):
        def loop():
            while not self.has_ended.wait(pause) and not (until and until.is_set()):
                step(*arguments)

        self.loops.append(self.pool.submit(loop))
        return self.loops[-1]

    def send_heartbeat(self, instance):
        if not instance.is_registered or instance.health == "dead":
            return
        began, checks = time.monotonic(), self.agent.client().agent.check
        try:
            (checks.ttl_pass if instance.health == "healthy" else checks.ttl_fail)(f"service:{instance.id}")
        except FAILURES as error:
            if began > self.agent.up_since:
                self.note(f"a heartbeat has failed: {str(error)[:24]}")

    def look_up(self, how):
        began, before = time.monotonic(), [instance.expected for instance in self.instances]
        try:
            found = self.lookups[how]()
        except FAILURES as error:
            if began > self.agent.up_since + SLACK_S:
                self.note(f"{how} has failed: {type(error).__name__}")
            return
        for instance, (is_healthy, since) in zip(self.instances, before):
            is_due = instance.expected == (is_healthy, since) and began > since + NOTICE_S
            if is_due and is_healthy != (instance.address in found):
                self.note(f"{how} {'lacks the healthy' if is_healthy else 'returns the failed'} {instance.id}")
        self.last_lookups[how] = began

    def wait_until_noticed(self):
        healthy = {instance.address for instance in self.instances if instance.health == "healthy"}
        if not happens(lambda: all(lookup() == healthy for lookup in self.lookups.values()), NOTICE_S):
            self.note("the lookups do not return just the healthy instances")

    def watch_until_due(self):
        """Returns when each kind of lookup has been compared with the present health of every instance."""
        due = time.monotonic() + NOTICE_S
        if not happens(lambda: min(self.last_lookups.values()) > due, NOTICE_S + 2 * SLACK_S):
            self.note("the lookups have stopped")

    def fill_disk(self):
        with open(self.agent.data / "filler", "ab", buffering=0) as filler:
            try:
                for _ in range(1024):
                    filler.write(bytes(4096))
            except OSError as error:
                assert error.errno == errno.ENOSPC, error

    def on_slow_disk(self):
        self.phase = "slow disk"
        self.agent.start(SLOW_DISK)
        for how in self.lookups:
            self.repeat(0.1, self.look_up, how)
        for instance in self.ttl:
            self.repeat(0.5, self.send_heartbeat, instance)
        list(self.pool.map(Instance.register, self.instances, timeout=PATIENCE_S))
        for instance in self.instances:
            instance.become("healthy")
        self.wait_until_noticed()

        chance = random.Random(1)
        for instance, health in zip(self.http[:3] + self.ttl[:3], ["failing", "dead", "healthy"] * 2):
            self.pool.submit(instance.restart, health, chance.uniform(0, 0.3)).result(PATIENCE_S)
        self.wait_until_noticed()

    def on_full_disk(self):
        self.phase = "full disk"
        is_freed = threading.Event()
        self.fill_disk()
        # The agent frees space whenever it replaces or removes a file.
        filling = self.repeat(0.02, self.fill_disk, until=is_freed)
        self.http[2].become("failing")
        self.ttl[2].become("failing")
        self.ttl[0].become("healthy")
        self.ttl[3].become("dead")
        self.ttl[3].deregister()
        self.watch_until_due()

        services = self.agent.client().agent.service
        try:
            services.register("new")
            self.note("a registration that cannot be stored was accepted")
        except consul.ConsulException:
            if "new" in self.agent.client().agent.services():
                self.note("a refused registration has taken effect")
        try:
            self.ttl[4].register()
        except consul.ConsulException:
            self.note("an unchanged registration was refused")
        is_freed.set()
        filling.result(PATIENCE_S)

    def after_kill(self):
        self.phase = "killed agent"
        healthy = [instance for instance in self.instances if instance.health == "healthy"]
        for instance in healthy:
            instance.expected = (True, math.inf)
        self.agent.kill()
        self.http[3].health = self.ttl[5].health = "dead"
        (self.agent.data / "filler").unlink()
        self.agent.start()
        # No check can notice anything before the agent runs.
        for instance in healthy:
            instance.become(instance.health)
        self.watch_until_due()

    def test_lookups_follow_the_health_of_instances(self):
        self.server.start()
        try:
            self.on_slow_disk()
            self.on_full_disk()
            self.after_kill()
            self.has_ended.set()
            for loop in self.loops:
                loop.result(PATIENCE_S)
        except Exception:
            self.note("the test has broken off")
            raise
        finally:
            if self.problems:
                print(logs.excerpt(logs.read(self.agent.log)))
                self.fail("".join(f"\n{phase}: {problem}" for problem, phase in self.problems.items()))
