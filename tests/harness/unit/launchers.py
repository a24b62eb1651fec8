"""`launchers.py NAME FAULT` starts and ends an agent in the way of one suite. It fails if the suite has found a fault.

`test_suites.py` runs it in new namespaces, with the suite's folder in PYTHONPATH and `planted.sh` as the binary.
"""

import os
import signal
import sys
import unittest
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

from harness.waiting import Wait

HOME = Path.cwd()
BINARY = HOME / "curule"


def strike(*_: object) -> None:
    """Takes the place of a suite's work. For the fault `exit`, it kills an agent without telling the suite."""
    pid = int(Wait(60, 0.01, (FileNotFoundError,)).until("an agent starts", (HOME / "pid").read_text))
    if sys.argv[2] == "exit":
        os.kill(pid, signal.SIGKILL)
        os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)


def run_case(base: Any, start: Any) -> object:
    """With the fixtures of the class and of its module."""
    case = type("Planted", (base,), {"runTest": lambda test: strike(start(test)), "__module__": base.__module__})
    result = unittest.TestSuite([case()]).run(unittest.TestResult())
    return result.errors + result.failures


def ui() -> None:
    agent = import_module("agent").Agent()
    strike()
    agent.stop()


def moving() -> object:
    return run_case(import_module("cluster").ClusterTest, lambda test: test.agent(BINARY))


def rolling() -> object:
    suite = import_module("rolling")
    with patch.multiple(suite, Load=Mock(return_value=Mock(acknowledged=[])), upgrade=strike):
        suite.Cluster.await_health = Mock()
        return not suite.run(0, BINARY, BINARY)


def migration() -> None:
    deployment = import_module("deployment").Deployment(HOME, BINARY, BINARY, "127.0.0", 1)
    strike(deployment.clients[0].launch(BINARY, tls={}))
    deployment.stop()


def storm() -> object:
    suite = import_module("cluster")
    cluster = suite.Cluster(suite.Shape(servers=1, clients=0), HOME, BINARY)
    strike(cluster.servers[0].start())
    import_module("run").keep_evidence(cluster)
    return cluster.history.of(import_module("history").Crash)


def twin() -> object:
    deployment = import_module("deployment").Deployment({"server": BINARY}, HOME / "subject", {})
    strike(deployment.start())
    return deployment.crashes()


def pairs() -> object:
    mesh = import_module("mesh").Mesh(BINARY, HOME / "subject", "127.0.0")
    strike()
    return mesh.crashes()


def everyday() -> object:
    site = import_module("rig.site").Site(BINARY)
    server = site.add_server("server")
    strike()
    server.process.stop()
    return site.faults()


def soak() -> object:
    def work(*_: object) -> list[str]:
        strike()
        return []

    suite = import_module("soak")
    with patch.multiple(suite, parse=lambda: Mock(binary=BINARY, clients=1), soak=work):
        return suite.main()


def elections() -> None:
    with patch("calm.stays_calm", strike):
        import_module("calm").run(BINARY, "pauses", 0, HOME)


def arm() -> object:
    return run_case(import_module("test_arm").Architectures, lambda test: test.server(1).launch(BINARY))


def windows() -> object:
    with patch("test_windows.setUpModule"):
        return run_case(import_module("test_windows").Case, lambda test: test.start("agent", "-dev", log=HOME / "log"))


def bad_disk() -> object:
    return run_case(import_module("test_discovery").DiscoveryOnBadDisk, lambda test: test.server.launch(BINARY))


def proxyless() -> object:
    with patch("test_grpc.Agent.put"), patch("test_grpc.Agent.bootstrap", return_value=""):
        return run_case(import_module("test_grpc").Proxyless, Mock())


def libraries() -> object:
    return run_case(unittest.TestCase, import_module("test_libraries").Agent)


if __name__ == "__main__":
    # No launcher needs these packages, so they need not be installed.
    sys.modules.update(consul=Mock(), requests=Mock(), grpc=Mock(GenericRpcHandler=object))
    faults = globals()[sys.argv[1]]()
    sys.exit(str(faults) if faults else 0)
