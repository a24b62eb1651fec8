"""Wrong histories in which something is missing: a write, or an instance."""

from dataclasses import replace

from checks import durable, external, lookups
from checks.report import Report
from history import Call, Ended, Entered, Healthy, History, Listed, Lookup, Split, Steady, Stopped
from unit.test_checks import CheckTest, at, restore

IN_CATALOG = Healthy(at(1), "web", "a", is_everywhere=True)
AT_AGENT = replace(IN_CATALOG, host="c1")


def lookup(start: float, *addresses: str, mode: str = "default", is_kept: bool = False) -> Lookup:
    return Lookup(at(start, "c2"), "web", mode, addresses, mode == "stale" or is_kept, is_kept)


class Durable(CheckTest):
    module = durable

    def test_acknowledged_write_stays(self) -> None:
        self.accepts(Entered(at(1), 2), Listed(at(2), 2, (1,)))
        self.rejects(Entered(at(1), 2), Listed(at(2), 1, ()))
        self.rejects(Entered(at(1), 2), Listed(at(2), 3, (2,)))

    def test_other_writes_may_be_missing(self) -> None:
        self.accepts(Entered(at(1, outcome="unknown"), 1), Entered(Call(1, 3), 2), Listed(at(2), 0, ()))

    def test_restore_undoes_only_writes_between_the_archive_and_itself(self) -> None:
        empty = Listed(at(9), 0, ())
        self.accepts(Entered(at(3), 1), restore(4, saved=2), empty)
        self.rejects(Entered(at(1), 1), restore(4, saved=2), empty)
        self.rejects(Entered(at(5), 1), restore(4, saved=2), empty)
        self.rejects(Entered(at(3), 1), restore(10, saved=2), empty)


class External(CheckTest):
    module = external

    def test_vanished_instance(self) -> None:
        self.rejects(Steady(at(1), "a", "missing", "it is not in the catalog"))


class Lookups(CheckTest):
    module = lookups

    def test_each_mode_has_the_instance(self) -> None:
        for mode in ("dns", "default", "consistent", "stale", "cached"):
            self.accepts(IN_CATALOG, lookup(2, "a", "b", mode=mode))
            self.rejects(IN_CATALOG, lookup(2, "b", mode=mode))
            self.rejects(IN_CATALOG, lookup(2, mode=mode))

    def test_error_is_no_violation(self) -> None:
        self.accepts(IN_CATALOG, replace(lookup(2), call=at(2, outcome="unknown")))

    def test_instance_must_be_healthy_throughout(self) -> None:
        ended = Ended(at(3, outcome="unknown"), "instance", "a", 0)
        self.accepts(IN_CATALOG, ended, lookup(1.05), lookup(2.95), lookup(4))
        self.rejects(IN_CATALOG, ended, lookup(2))

    def test_stale_lookup_may_lack_a_new_instance(self) -> None:
        new = replace(IN_CATALOG, is_everywhere=False)
        self.accepts(new, lookup(2, mode="stale"))
        self.rejects(new, lookup(2))

    def test_restore_removes_only_newer_instances(self) -> None:
        self.accepts(IN_CATALOG, restore(3, saved=0), lookup(4))
        self.rejects(IN_CATALOG, restore(3, saved=2), lookup(4))

    def test_fault_of_its_agent_excuses_an_instance_until_it_is_found_again(self) -> None:
        for fault in (Stopped(at(2, "c1")), Split(at(2))):
            self.accepts(AT_AGENT, fault, lookup(3))
            self.rejects(IN_CATALOG, fault, lookup(3))
            self.rejects(AT_AGENT, fault, replace(AT_AGENT, call=at(4)), lookup(5))
        self.rejects(AT_AGENT, Stopped(at(2, "s1")), lookup(3))

    def test_a_kept_answer_is_never_empty(self) -> None:
        self.rejects(AT_AGENT, lookup(3, is_kept=True))
        self.rejects(AT_AGENT, Split(at(2)), lookup(3, is_kept=True))
        self.rejects(IN_CATALOG, Split(at(2)), lookup(3, is_kept=True))

    def test_run_needs_judged_lookups_of_both_kinds(self) -> None:
        http = [lookup(2 + n, "a") for n in range(lookups.HTTP.minimum)]
        dns = [replace(event, mode="dns") for event in http]
        self.assertFalse(Report(lookups, History([IN_CATALOG, *http, *dns])).shortages)
        for events in ([IN_CATALOG, *http[1:], *dns], [IN_CATALOG, *http, *dns[1:]], [*http, *dns]):
            self.assertTrue(Report(lookups, History(events)).shortages)
