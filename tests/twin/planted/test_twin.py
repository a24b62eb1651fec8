"""Faults that twin.py must find, although it expects all known differences. Curule stands on both sides."""

import dataclasses
import itertools
import signal

import dnswire
import promises
import twin
from deployment import Deployment, Response
from harness.waiting import Wait
from operations import Op
from program import CURULE, ProgramTest, log_panic
from side import Side

PUT = Op("kv.put", "PUT", "/v1/kv/a", body="1", probes=["/v1/kv/?recurse"])
CHANGE = dataclasses.replace(PUT, body="2")
GET = Op("kv.get", "GET", "/v1/kv/a")
WATCH = dataclasses.replace(GET, method="WATCH")
DNS = Op("dns.node", "DNS", "server.node.consul", {"type": "A", "over": "tcp"})
CACHED = Op("catalog.services", "GET", "/v1/catalog/services", {"cached": ""}, agent="client")
STALE = dataclasses.replace(CACHED, query={"stale": ""})


def emptied(response):
    return dataclasses.replace(response, body=b"{}")


class Twin(ProgramTest):
    def campaign(self, ops, faults, *flags):
        self.replace(twin, "generate", lambda *_, **named: ops)
        arguments = [
            CURULE,
            CURULE,
            "--expect",
            "deliberate,version,better,harmless",
            "--shrink",
            "0",
            "--runs",
            "1",
            *flags,
        ]
        return self.check(twin, arguments, faults)

    def finds(self, ops, *faults):
        self.replace(twin, "minimums", lambda _: {"runs": 1})
        self.campaign(ops, faults)

    def change_responses(self, part_of_target, change, roles=("subject",)):
        def begin(pending, own, method, target, *_):
            is_hit = own.folder.name in roles and method == "GET" and part_of_target in target
            return (lambda: change(pending())) if is_hit else pending

        self.plant(Deployment, "begin", begin)

    def lose_patience(self):
        self.plant(promises, "patience", lambda real, side: 0 if side.deployment.folder.name == "subject" else real)

    def test_no_fault(self):
        self.finds([PUT, GET, WATCH, CHANGE, DNS, CACHED, STALE])

    # Comparisons

    def test_another_status_header_body_and_dns_reply(self):
        self.change_responses("/kv/b", lambda _: Response(500, {}, b"planted"))
        self.change_responses("/kv/c", lambda real: dataclasses.replace(real, headers={}))
        self.change_responses("?recurse", lambda real: dataclasses.replace(real, body=b"[]"))
        self.plant(dnswire, "ask", lambda reply, own, *_: reply | {"aa": own.folder.name == "subject"})

        reads = [dataclasses.replace(GET, path=f"/v1/kv/{key}") for key in "bc"]
        self.finds([*reads, DNS, PUT], "kv.get status", "headers.x-consul-index", "dns.aa", "body(fewer rows)")

    def test_neither_side_answers(self):
        self.change_responses("/kv/a", lambda _: Response(0, {}, b""), ("reference", "subject"))
        self.replace(dnswire, "ask", lambda *_: {"rcode": dnswire.NO_REPLY})
        self.finds([GET, DNS], "kv.get status", "dns.node dns.rcode")

    # Promises

    def test_an_index_that_stays_in_the_reference(self):
        self.change_responses(
            "/kv/a",
            lambda real: dataclasses.replace(real, headers=real.headers | {"x-consul-index": "1"}),
            ("reference",),
        )
        self.finds([PUT, WATCH, CHANGE], "the index has not risen")

    def test_a_watch_that_misses_a_change(self):
        self.plant(Side, "target", lambda target, *_: target.replace("index=", "index=99999"))
        self.replace(promises, "patience", lambda _: 0)
        self.finds([PUT, WATCH, CHANGE], "a blocking query misses a change")

    def test_a_watch_that_does_not_wait(self):
        self.plant(Side, "target", lambda target, *_: target.replace("index=", "ignored="))
        self.replace(promises, "BRIEF_WAIT_MS", 600_000)
        self.finds([PUT, WATCH], "a blocking query does not wait")

    def test_a_list_that_hides_what_the_related_route_shows(self):
        self.change_responses("/catalog/services", emptied)
        self.finds([dataclasses.replace(CACHED, query={})], "catalog.services body", "the related route shows")

    def watch_returns(self, change, fault):
        class Changed:
            @staticmethod
            def read(connection):
                return change(Response.read(connection))

        self.replace(promises, "Response", Changed)
        self.finds([PUT, WATCH, CHANGE], fault)

    def test_a_watch_that_breaks_off(self):
        def break_off(_):
            raise ConnectionResetError

        self.watch_returns(break_off, "a blocking query breaks off")

    def test_a_watch_that_returns_the_old_index(self):
        def with_old_index(real):
            index = str(real.json()[0]["CreateIndex"])
            return dataclasses.replace(real, headers=real.headers | {"x-consul-index": index})

        self.watch_returns(with_old_index, "a new body with the old index")

    def test_cached_and_stale_reads_that_stay_behind(self):
        self.change_responses("/catalog/services?", emptied)
        self.lose_patience()
        self.finds([CACHED, STALE], "a cached read stays different", "a stale read stays different")

    def test_a_busy_name_may_be_late(self):
        calls = itertools.count()
        self.change_responses("?stale", lambda real: emptied(real) if next(calls) == 1 else real)
        self.finds([dataclasses.replace(STALE, method="WATCH"), PUT, CHANGE])

    def test_an_agent_that_answers_before_the_catalog_has_the_change(self):
        calls = itertools.count()
        self.change_responses("/catalog/services", lambda real: real if next(calls) else emptied(real))

        write = Op("agent.add-service", "PUT", "/v1/agent/service/register", body={"Name": "web"}, probes=[STALE.path])
        self.finds([write], promises.LATE)

    # Breakdowns and minimums

    def test_a_breakdown(self):
        self.change_responses("/v1/acl/", lambda _: Response(500, {}, b"planted"))
        self.finds([PUT], "a run has broken down", "too few: runs")

    def test_agents_that_end_or_panic_after_the_last_comparison(self):
        def crash(_, campaign, *rest):
            subject = campaign.pair.subject.deployment
            log_panic(subject.folder, "server")
            subject._processes["client"].signal(signal.SIGKILL)
            Wait(60).until("it ends", subject._processes["client"].has_ended)

        self.plant(twin.Campaign, "one_run", crash)
        self.finds([PUT], "subject: server has panicked", "subject: client has ended")

    def test_too_little_is_judged(self):
        self.replace(twin, "EXTRA_RUNS_MAX", 1)
        self.plant(twin.Pair, "run", lambda result, *_: dataclasses.replace(result, has_diverged=True))

        faults = [f"too few: {name} (" for name in ("finished runs", "comparisons", *twin.MODES)]
        self.campaign([GET], faults, "--runs", "2")

    def test_it_goes_on_until_it_has_its_minimums(self):
        self.assertIn("3 runs", self.campaign([PUT, *[GET] * 40], [], "--seconds", "0"))
