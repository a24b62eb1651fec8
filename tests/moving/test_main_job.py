"""python-consul keeps working while a cluster moves from Consul to Curule and back."""

import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import consul
import requests
from cluster import (
    CONSUL,
    CURULE,
    ROOT,
    ClusterTest,
    curule,
    replace_client,
    replace_servers,
    wait_for_voters,
    wait_until,
)

RULES = "\n".join(f'{kind}_prefix "" {{ policy = "write" }}' for kind in ("key", "service", "session", "node"))
ROUNDS_MAX = 20_000


class StatusInPath(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(int(self.path[1:]))
        self.end_headers()

    def log_message(self, *_):
        pass


class Application:
    """Has a healthy and a failing instance and three locks on one agent, and keeps writing and looking up."""

    def __init__(self, agent, token, port):
        self.name, self.lookups, self.written = agent.name, [], []
        self.api = api = consul.Consul(host=agent.address, token=token)
        # Some calls of python-consul do not send the token by themselves.
        api.http.session.headers["X-Consul-Token"] = token
        for status in (200, 500):
            check = consul.Check.http(f"http://127.0.0.1:{port}/{status}", "1s", timeout="60s")
            api.agent.service.register("web", f"{self.name}-{status}", port=status, check=check)
        api.agent.service.register("worker", check={"ttl": "1h", "status": "passing"})
        wait_until(
            "the checks pass", lambda: [c["Status"] for c in api.health.node(self.name)[1]].count("passing") == 3
        )
        self.locks = {}
        self.lock("plain", ttl=600, behavior="delete")
        self.lock("ttl", checks=["serfHealth", "service:worker"])
        self.lock("http", checks=[f"service:{self.name}-200"])

    def lock(self, name, **session):
        self.locks[name] = self.api.session.create(**session)
        assert self.api.kv.put(f"locks/{self.name}/{name}", "held", acquire=self.locks[name])

    def work(self, stop):
        for number in range(ROUNDS_MAX):
            try:
                self.api.http.session.params = {"stale": ""} if number % 2 else {}
                self.lookups.append(self.api.health.service("web", passing=True)[1])
                if self.api.kv.put(key := f"data/{self.name}/{number}", key, cas=0):
                    self.written.append(key)
                self.api.session.renew(self.locks["plain"])
            except (consul.ConsulException, requests.RequestException):
                pass  # Requests may fail while agents are replaced.
            if stop.wait(0.05):
                return


class MainJob(ClusterTest):
    def test_moving_and_going_back_lose_nothing(self):
        web = ThreadingHTTPServer(("127.0.0.1", 0), StatusInPath)
        threading.Thread(target=web.serve_forever, daemon=True).start()
        self.addCleanup(web.server_close)
        self.addCleanup(web.shutdown)
        self.servers = [self.agent(CONSUL, server=True, bootstrap_expect=3) for _ in range(3)]
        wait_for_voters(self.servers)
        token = self.servers[0].token("application", RULES)
        clients = [self.agent(CONSUL).ready() for _ in range(2)]
        self.applications = [Application(client, token, web.server_port) for client in clients]
        stop = threading.Event()
        self.addCleanup(stop.set)
        self.workers = [ThreadPoolExecutor().submit(application.work, stop) for application in self.applications]

        report = curule("migrate", "check", f"-http-addr={self.servers[0].address}:8500", f"-token={ROOT}")
        self.assertIn("locks/n4/plain", report)
        for client in clients:
            replace_client(client, CURULE)
            self.verify(f"{client.name} runs Curule")
        replace_servers(self.servers, CURULE, clients=clients)
        self.verify("the servers run Curule")
        replace_servers(self.servers, CONSUL, clients=clients)
        self.verify("the servers run Consul again")
        for application in self.applications:
            self.assertEqual({len(found) for found in application.lookups}, {2}, "a healthy instance was missing")
        for client, application in zip(clients, self.applications):
            # Consul starts with its HTTP checks critical.
            del application.locks["http"]
            replace_client(client, CONSUL)
            self.verify(f"{client.name} runs Consul again")

    def verify(self, step):
        for application, worker in zip(self.applications, self.workers):
            goal = len(application.written) + 30
            wait_until(
                step, lambda: worker.done() or len(application.written) > goal and len(application.lookups[-1]) == 2
            )
            self.assertFalse(worker.done(), worker.done() and worker.exception())
            for instance in (instance for found in application.lookups[:] for instance in found):
                self.assertEqual(instance["Service"]["Port"], 200, step)
                self.assertEqual({check["Status"] for check in instance["Checks"]}, {"passing"}, step)
            written = set(application.written)
            for server in self.servers:
                wait_until(
                    f"{step}: {server.name} has all writes", lambda: written <= set(server.get("kv/data?keys&stale"))
                )
            for name, session in application.locks.items():
                [lock] = self.servers[0].get(f"kv/locks/{application.name}/{name}?consistent")
                self.assertEqual((lock.get("Session"), lock["LockIndex"]), (session, 1), f"{step}: {name}")
        print(f"{step}: {sum(len(application.written) for application in self.applications)} writes kept", flush=True)
