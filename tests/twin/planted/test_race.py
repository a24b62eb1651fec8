"""Faults that race.py must find. With `--seconds 0`, it runs until it has a fault or its minimums."""

import dnswire
import race
from deployment import Deployment, Response
from program import CURULE, ProgramTest, log_panic


class Race(ProgramTest):
    def finds(self, *faults):
        self.check(race, [CURULE, "--seconds", "0"], faults)

    def readers_get(self, response):
        real = race.Race.judge_http
        self.replace(
            race.Race, "judge_http", lambda own, what, route, _, *rest: real(own, what, route, response, *rest)
        )

    def test_it_goes_on_until_it_has_its_minimums(self):
        self.finds()

    def test_an_http_error(self):
        self.readers_get(Response(500, {}, b"planted"))
        self.finds("error 500")

    def test_a_dns_error(self):
        self.replace(dnswire, "ask", lambda *_: {"rcode": dnswire.NO_REPLY})
        self.finds("DNS: error no valid reply")

    def test_a_dead_reader(self):
        self.readers_get(Response(200, {}, b"[{"))
        self.finds("has died: JSONDecodeError")

    def test_a_refused_write(self):
        self.replace(race.Race, "write", lambda own: own.commit("data", {}, "PUT", "/v1/txn", "planted"))
        self.finds("the writer has died")

    def test_a_valid_token_is_refused(self):
        self.readers_get(Response(403, {}, b"planted"))
        self.finds("matches no version")

    def test_a_mode_without_reads(self):
        self.replace(race.Race, "ask_dns", lambda *_: None)
        self.replace(race, "OVERTIME_S", 0)
        self.finds("too few: read: client DNS (0 of", "too few: write: restore (0 of")

    def test_queries_that_do_not_wait(self):
        real = Deployment.request

        def without_index(own, method, target, *rest, **named):
            return real(own, method, target.replace("&index=", "&ignored="), *rest, **named)

        self.replace(Deployment, "request", without_index)
        self.replace(race, "BRIEF_WAIT_S", 600)
        self.finds("client blocking: it does not wait", "server blocking: it does not wait")

    def test_a_panic(self):
        self.plant(Deployment, "start", lambda _, own: log_panic(own.folder, "client"))
        self.replace(race, "MINIMUMS", {})
        self.finds("client has panicked")


class Model(ProgramTest):
    def faults_of(self, value, groups):
        """A read shows the old value of a key, after a write has set the value and the token's groups."""
        judge = race.Race(None, seed=1)
        judge.versions = [
            race.Model({0: "old"}, {}, {0: "a"}, {"t": 0}, {}),
            race.Model({0: value}, {}, {0: groups}, {"t": 0}, {}),
        ]

        judge.judge("read", race.ROUTES[0], {(race.key_name(0), "old")}, {"t"}, since=1, data_since=1)
        return list(judge.faults)

    def test_a_current_answer(self):
        self.assertEqual(self.faults_of("old", "a"), [])

    def test_stale_data(self):
        self.assertEqual(self.faults_of("new", "a"), ["read: stale data"])

    def test_stale_permissions(self):
        self.assertEqual(self.faults_of("old", "b"), ["read: stale permissions"])
