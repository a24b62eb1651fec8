"""Faults that pairs.py must find. Curule stands on both sides, and the tests supply the traffic."""

import mesh
import pairs
from deployment import Broken, Response
from mesh import Mesh
from program import CURULE, ProgramTest, log_panic


class Pairs(ProgramTest):
    def finds(self, *faults, flags=()):
        return self.check(pairs, [CURULE, CURULE, "--cases", "4", *flags], faults)

    def finds_in_traffic(self, traffic, fault):
        self.replace(pairs, "start_apps", lambda: None)
        self.replace(Mesh, "start_proxies", lambda *_: None)
        self.replace(Mesh, "fail_local_instances", lambda *_: None)
        self.replace(Mesh, "traffic", traffic)
        for name in ("SETTLE_S", "PATIENCE_S", "RESET_S", "EXTRA_CASES_MAX"):
            self.replace(pairs, name, 0)

        self.finds(fault, flags=["--envoy", "unused"])

    def test_it_goes_on_until_it_has_its_minimum(self):
        self.assertIn(f" 2 {pairs.EQUAL_CHAINS}", self.finds(flags=["--seconds", "0"]))

    def test_another_chain(self):
        self.plant(Mesh, "chain", lambda chain, own, *_: chain | {"Protocol": own.folder.name})
        self.finds("at body.Protocol")

    def test_a_refused_write(self):
        self.replace(Mesh, "write", lambda own, _: [500 if own.folder.name == "curule" else 200])
        self.finds("/v1/config")

    def test_both_refuse_all_writes(self):
        self.replace(Mesh, "write", lambda *_: [500])
        self.replace(pairs, "EXTRA_CASES_MAX", 2)
        self.finds(f"too few: {pairs.EQUAL_CHAINS}")

    def test_both_have_no_chain(self):
        self.plant(mesh, "send", lambda real, *request: Response(500, {}, b"") if "chain" in request[2] else real)
        self.assertRaisesRegex(Broken, "has no chain", self.finds)

    def test_a_panic(self):
        self.plant(Mesh, "__init__", lambda _, own, *rest: log_panic(own.folder, "far"))
        self.finds("curule: far has panicked")

    def test_other_traffic(self):
        self.finds_in_traffic(lambda own: {f"200 {own.folder.name}"}, "at answers")

    def test_both_pass_no_traffic(self):
        self.finds_in_traffic(lambda _: {"closed"}, f"too few: {pairs.EQUAL_TRAFFIC}")
