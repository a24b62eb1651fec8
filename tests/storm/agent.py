"""One agent's process, with a small disk of its own, a log that can block, and a supervisor."""

import fcntl
import json
import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from api import Api
from harness.processes import Process
from history import Call, Crash, History, now, say
from shim import Shim

DISK_SIZE = "64m"
# `RestartSec` of the shipped unit.
RESTART_PAUSE = 2


class Agent:
    def __init__(self, api: Api, home: Path, binary: Path, shim: Path, config: dict[str, Any], history: History):
        self.api = api
        # The history and the files keep this name, also after the node has got another one.
        self.name = api.name
        self.node_name = api.name
        self.binary, self.config, self.history = binary, config, history
        self.is_server = bool(config.get("server"))
        self.folder, self.log = home / self.name, home / f"{self.name}.log"
        self.disk = self.folder / "disk"
        self.data = self.disk / "data"
        # `curule cluster` writes there.
        self.etc = self.folder / "etc"
        self.disk.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_SIZE}", "disk", self.disk], check=True)
        self.shim = Shim(shim, self.folder / "shim", self.disk)
        self.log_is_read = threading.Event()
        self.log_is_read.set()
        self.process: Process | None = None
        self._lock = threading.RLock()
        self._holds = 0
        # This process was asked to exit, or has started during a fault that may prevent that.
        self.may_exit = False
        self._start_may_fail = False
        self._exited: float | None = None
        reader, self._output = os.pipe()
        fcntl.fcntl(self._output, fcntl.F_SETPIPE_SZ, 4096)
        threading.Thread(target=self._copy_log, args=(reader,), daemon=True).start()

    @property
    def address(self) -> str:
        return self.api.address

    @property
    def is_held(self) -> bool:
        return self._holds > 0

    def _copy_log(self, reader: int) -> None:
        with self.log.open("ab", buffering=0) as log:
            while text := os.read(reader, 4096):
                self.log_is_read.wait()
                log.write(text)

    def write_config(self) -> Path:
        own = {"node_name": self.node_name, "bind_addr": self.address, "client_addr": self.address}
        new = self.folder / "config.new"
        with self._lock:
            new.write_text(json.dumps({**own, "data_dir": str(self.data), **self.config}, indent=1))
            return new.replace(self.folder / "config.json")

    def start(self) -> None:
        with self._lock:
            command = [str(self.binary), "agent", f"-config-file={self.write_config()}"]
            command += [f"-config-dir={self.etc}"] if self.etc.exists() else []
            environment = {**self.shim.environment, "STORM_ADDRESS": self.address, "TOKIO_WORKER_THREADS": "2"}
            self.process = Process(command, self.log, env=environment, stdout=self._output)
            self._exited = None
            self.may_exit = self._start_may_fail

    def allow_failed_starts(self) -> None:
        """A process that already serves must still keep running."""
        self._start_may_fail = True
        try:
            socket.create_connection((self.address, 8500), timeout=0.2).close()
        except OSError:
            self.may_exit = True

    def forbid_exits(self) -> None:
        self._start_may_fail = False
        self.may_exit = False

    def supervise(self) -> None:
        """Starts the process again if it has exited by itself a while ago."""
        with self._lock:
            if self._holds or not self.process or not self.process.has_ended():
                return
            if self._exited is None:
                say(f"{self.name} has exited with {self.process.exit_code()}")
                self._judge_exit(self.process)
            elif now() > self._exited + RESTART_PAUSE:
                self.start()

    def _judge_exit(self, process: Process) -> None:
        with self._lock:
            if self._exited is None:
                self._exited = now()
                process.may_end |= self.may_exit
                if fault := process.exit_fault():
                    self.history.add(Crash(Call(now(), now(), self.name), f"it {fault}"))

    def send_signal(self, number: signal.Signals) -> None:
        with self._lock:
            if self.process:
                self.process.signal(number)

    def end(self, number: signal.Signals = signal.SIGKILL) -> None:
        """An exit since the supervisor's last look is a crash too."""
        if process := self.process:
            with suppress(subprocess.TimeoutExpired):
                process.stop(number, seconds=15)
            process.kill()
            self._judge_exit(process)

    def hold(self, number: signal.Signals = signal.SIGKILL) -> None:
        """Ends the process. It stays down until each `hold` has had its `release`."""
        with self._lock:
            self._holds += 1
        self.end(number)

    def release(self) -> None:
        with self._lock:
            self._holds -= 1
            if not self._holds:
                self.start()

    @contextmanager
    def down(self, number: signal.Signals = signal.SIGKILL) -> Iterator[None]:
        self.hold(number)
        try:
            yield
        finally:
            self.release()

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """The files do not change meanwhile."""
        with self._lock:
            self.send_signal(signal.SIGSTOP)
            # The system calls that are under way end.
            time.sleep(0.5)
            try:
                yield
            finally:
                self.send_signal(signal.SIGCONT)
