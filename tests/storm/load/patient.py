"""A client that waits for each answer and repeats nothing, as most applications do."""

from api import Reply
from history import Created, Requested
from load.worker import Worker

# Longer than an agent waits for an election.
TIMEOUT = 15


class PatientClient(Worker):
    def round(self) -> None:
        key = f"kv/once/{self.cluster.number()}"
        reply = self.request("PUT", f"{key}?cas=0")
        if reply.status == 200:
            self.record(Created(reply.call, key, reply.json()))

        self.request("GET", "kv/secret")
        self.request("DELETE", key)

    def request(self, method: str, path: str) -> Reply:
        with self.cluster.gate.enter(self.rng) as agent:
            reply = agent.send(method, path, timeout=TIMEOUT)

        # Servers without CPU time are no living majority.
        if reply.status == 200 or not self.cluster.starved_nodes():
            self.record(Requested(reply.call, f"{method} {path}"))
        return reply
