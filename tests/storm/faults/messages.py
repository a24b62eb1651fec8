"""Makes requests arrive twice, or late. TCP hides doubled packets, so the agents must double the requests themselves."""

import subprocess
import threading

from faults.fault import Fault
from faults.network import filter_packets, heal
from threads import Threads

# Long enough for an agent to move its requests.
HOLD_SECONDS = 2


class DoubledMessages(Fault):
    """In turn, the open connections of the client agents lose their responses, and hold their requests."""

    name = "doubled-messages"
    targets = ("client",)
    is_in_mix = False

    @property
    def excused(self) -> list[str]:
        return []

    def start(self) -> None:
        self.stopped = threading.Event()
        self.threads = Threads()
        self.threads.start(self.disturb, self.stopped)

    def disturb(self, stopped: threading.Event) -> None:
        while not stopped.wait(0.5):
            for way in ("ip daddr {} tcp dport {} drop", "ip saddr {} tcp sport {} drop"):
                filter_packets("messages", [way.format(*end.split(":")) for end in self.open_ends()])
                stopped.wait(HOLD_SECONDS)
                heal("messages")

    def open_ends(self) -> list[str]:
        sockets = subprocess.check_output(["ss", "-Htn", "state", "established", "dport", ":8300"], text=True)
        ends = [line.split()[2] for line in sockets.splitlines()]
        return [end for end in ends if any(end.startswith(f"{client.address}:") for client in self.cluster.clients)]

    def stop(self) -> None:
        self.stopped.set()
        self.threads.join()
