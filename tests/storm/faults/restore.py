"""Restores of an archive, whole or interrupted. `start` saves the archive, and `stop` restores it."""

import os
import subprocess
import time
from contextlib import suppress
from typing import ClassVar

from agent import Agent
from api import HTTPS_PORT, ROOT_TOKEN, Problem, Reply
from faults.fault import Fault, Target
from history import Call, Restore, now, say
from load.keys import registers_in


def logged_bytes(server: Agent) -> int:
    """A segment ends with the zeros that were allocated ahead."""
    total = 0
    for segment in (server.data / "raft/log").glob("*.log"):
        with suppress(FileNotFoundError):
            total += len(segment.read_bytes().rstrip(b"\0"))
    return total


class WholeRestore(Fault):
    name = "restore"
    family = "restore"
    targets: ClassVar[tuple[Target, ...]] = ("leader", "follower", "client")
    saved: Reply | None = None

    def start(self) -> None:
        try:
            self.saved = self.cluster.patience(10).until(self.save)
            self.cluster.patience(10).until(self.mark)
        except Problem as problem:
            # Another fault is in the way.
            say(f"no restore: {problem}")
            self.saved = None

    def verify(self) -> None:
        """No other fault is in the way, so the run must have a restore to judge."""
        if not self.saved:
            with self.cluster.within(60, "an archive is saved") as patience:
                self.saved = patience.until(self.save)
                patience.until(self.mark)

    def save(self) -> Reply:
        return self.agents[0].api.must("GET", "snapshot", timeout=20)

    def mark(self) -> None:
        """Each attempt has a new key, since a failed one may still write its own after the restore."""
        self.marker = f"restores/{self.cluster.number()}"
        self.agents[0].api.put(f"kv/{self.marker}")

    def stop(self) -> None:
        if self.saved:
            call = self.restore(self.saved.body)
            say(f"the restore's outcome is {call.outcome} {call.error}")
            self.cluster.history.add(Restore(call, self.saved.call, registers_in(self.saved.body), self.marker))

    def restore(self, archive: bytes) -> Call:
        return self.agents[0].api.send("PUT", "snapshot", archive, timeout=30).call


class InterruptedRestore(WholeRestore):
    """The caller hangs up during the upload. Or, while the archive is replicated, it hangs up or the leader dies."""

    name = "interrupted-restore"
    targets = ("leader",)
    variants = ("upload", "ctrl-c", "ctrl-c", "kill")

    def save(self) -> Reply:
        """The archive needs several log entries."""
        api = self.agents[0].api
        for number in range(3):
            api.put(f"kv/bulk/{number}", os.urandom(360_000))
        saved = super().save()
        api.must("DELETE", "kv/bulk/?recurse")
        return saved

    def restore(self, archive: bytes) -> Call:
        leader = self.cluster.leader() or self.agents[0]
        if self.variant == "upload":
            return leader.api.send("PUT", "snapshot", archive, cut="body").call
        file = self.cluster.home / "archive.snap"
        file.write_bytes(archive)
        # With HTTP/2, the end of the connection cancels the request's handler. Python's library does not have it.
        command = ["curl", "--silent", "--fail", "--http2", "--cacert", str(self.cluster.authority)]
        command += ["--resolve", f"localhost:{HTTPS_PORT}:{leader.address}", "--noproxy", "*", "--max-time", "30"]
        command += ["--header", f"X-Consul-Token: {ROOT_TOKEN}", "--upload-file", str(file)]
        start, size = now(), logged_bytes(leader)
        for server in self.cluster.servers:
            server.shim["sync_delay_ms"] = 300
        with subprocess.Popen([*command, f"https://localhost:{HTTPS_PORT}/v1/snapshot"]) as curl:
            while curl.poll() is None and logged_bytes(leader) < size + 400_000:
                time.sleep(0.05)
            if self.variant == "kill":
                with leader.down():
                    pass
            curl.kill()
        for server in self.cluster.servers:
            server.shim["sync_delay_ms"] = 0
        file.unlink()
        if curl.returncode:
            return Call(start, now(), leader.name, "unknown", f"curl has ended with {curl.returncode}")
        return Call(start, now(), leader.name)
