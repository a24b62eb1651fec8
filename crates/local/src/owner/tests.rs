//! Single rules of the owner. `sim` has overlapping requests and faults at random.

mod lag;
mod shared_ids;
mod timers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use acl::AllowAll;
use serde_json::{Value, json};
use state::catalog::{CatalogNodeServiceList, Node, NodeQuery};
use state::health::HealthNodeChecks;
use state::{Index, Query, ReadSet, State};

use super::{Effect, Input, Notice, Owner, Request, Run};
use crate::change::Change;
use crate::check::{Status, Verdict};
use crate::store::files::{Content, FileId, StoredStatus};
use crate::store::{Failure, Loaded};
use crate::sync::{Listing, Outcome};
use crate::{Now, Settings};

/// An owner with a disk and servers that answer at once, unless they are told otherwise.
struct Rig {
    owner: Owner,
    now: Now,
    catalog: State,
    files: BTreeMap<FileId, Content>,
    statuses: BTreeMap<String, StoredStatus>,
    /// `Some(None)` never answers.
    disk_fault: Option<Option<&'static str>>,
    server_fault: Option<Option<Outcome>>,
    commits: usize,
    writes: Vec<String>,
    started: Vec<Run>,
    answers: BTreeMap<u64, String>,
    tickets: u64,
    notices: Vec<Notice>,
}

fn settings() -> Settings {
    Settings { node: Node { node: "n1".into(), address: "10.0.0.1".into(), ..Node::default() }, ..Settings::default() }
}

fn register(body: Value) -> Change {
    let definition = serde_json::from_value(body).unwrap();
    Change::RegisterService { definition, token: String::new(), replace_checks: true }
}

fn with_ttl(id: &str) -> Change {
    register(json!({"Name": id, "Check": {"CheckID": format!("{id}-ttl"), "TTL": "1h"}}))
}

fn deregister(id: &str) -> Change {
    Change::DeregisterService { id: id.into(), order: None }
}

fn beat(id: &str, status: Status, output: &str) -> Change {
    Change::Heartbeat { id: id.into(), status, output: output.into(), uses_default_token: false }
}

fn reload(services: Value) -> Change {
    Change::Reload { services: serde_json::from_value(services).unwrap(), checks: Vec::new() }
}

impl Rig {
    fn new() -> Self {
        Rig::with(settings())
    }

    fn with(settings: Settings) -> Self {
        let mut rig = Rig {
            owner: Owner::new(settings.clone(), Loaded::default(), Now::default()),
            now: Now::default(),
            catalog: State::default(),
            files: BTreeMap::new(),
            statuses: BTreeMap::new(),
            disk_fault: None,
            server_fault: None,
            commits: 0,
            writes: Vec::new(),
            started: Vec::new(),
            answers: BTreeMap::new(),
            tickets: 0,
            notices: Vec::new(),
        };
        rig.restart(settings, |_| {});
        rig.writes.clear();
        rig
    }

    fn stored(&self) -> Loaded {
        let mut loaded = Loaded { statuses: self.statuses.values().cloned().collect(), ..Loaded::default() };
        for content in self.files.values().cloned() {
            match content {
                Content::Service(service) => loaded.services.push(service),
                Content::Check(check) => loaded.checks.push(check),
                Content::Removal(removal) => loaded.removals.push(Arc::unwrap_or_clone(removal)),
            }
        }
        loaded
    }

    fn restart(&mut self, settings: Settings, tamper: impl FnOnce(&mut Loaded)) {
        let mut loaded = self.stored();
        tamper(&mut loaded);
        self.owner = Owner::new(settings, loaded, self.now);
        assert_eq!(self.ask(reload(json!([]))), "ok");
        self.input(Input::StartSync);
    }

    /// Returns the answer, or `waits`.
    fn ask(&mut self, change: Change) -> String {
        self.tickets += 1;
        self.input(Input::Request(Request { ticket: self.tickets, change, may: Arc::new(AllowAll) }));
        self.answer(self.tickets)
    }

    fn answer(&self, ticket: u64) -> String {
        self.answers.get(&ticket).map_or("waits", String::as_str).to_owned()
    }

    fn pass(&mut self, millis: u64) {
        self.now.uptime += Duration::from_millis(millis);
        self.input(Input::Members(1));
    }

    fn input(&mut self, input: Input) {
        let mut inputs = vec![input];
        for _ in 0..100 {
            inputs.into_iter().for_each(|input| self.owner.handle(input, self.now));
            inputs = self.owner.poll(self.now).into_iter().filter_map(|effect| self.perform(effect)).collect();
            if inputs.is_empty() {
                return;
            }
        }
        panic!("the owner never comes to rest");
    }

    fn perform(&mut self, effect: Effect) -> Option<Input> {
        match effect {
            Effect::Answer { ticket, result } => {
                self.answers.insert(ticket, result.map_or_else(|error| error.to_string(), |()| "ok".to_owned()));
            }
            Effect::Start(run) => self.started.push(run),
            Effect::Commit(commit) => {
                self.commits += 1;
                if let Some(fault) = self.disk_fault {
                    return Some(Input::Committed(Err(Failure { reason: fault?.to_owned(), may_persist: false })));
                }
                self.files.retain(|file, _| !commit.contains_key(file));
                self.files.extend(commit.into_iter().filter_map(|(file, content)| Some((file, content?))));
                return Some(Input::Committed(Ok(())));
            }
            Effect::StoreStatus { check_id, status } if self.disk_fault.is_none() => {
                self.statuses.remove(&check_id);
                self.statuses.extend(status.map(|status| (check_id, status)));
            }
            Effect::Compare { .. } => {
                let listing = if let Some(fault) = self.server_fault { Err(fault?) } else { Ok(self.listing()) };
                return Some(Input::Compared(listing));
            }
            Effect::Write(call) => {
                if let Some(fault) = self.server_fault {
                    return Some(Input::Written { number: call.number, outcome: fault? });
                }
                self.writes.push(call.action.to_string());
                let mut command = call.command;
                command.set_author(&self.catalog, Default::default, None);
                let applied = self.catalog.apply(Index(self.catalog.applied().0 + 1), command).outcome;
                let outcome =
                    if matches!(applied, state::Outcome::Failed(_)) { Outcome::Rejected } else { Outcome::Done };
                return Some(Input::Written { number: call.number, outcome });
            }
            Effect::Withdraw { number } => return Some(Input::Written { number, outcome: Outcome::NoResponse }),
            Effect::Log(notice) => self.notices.push(notice),
            Effect::Stop { .. } | Effect::StoreStatus { .. } => {}
        }
        None
    }

    fn listing(&self) -> Listing {
        let (node, seen) = (NodeQuery { node: "n1".into(), ..NodeQuery::default() }, &mut ReadSet::default());
        let services = CatalogNodeServiceList(node.clone()).run(&self.catalog, seen).unwrap().answer;
        let checks = HealthNodeChecks(node).run(&self.catalog, seen).unwrap().answer;
        Listing { node: services.node, services: services.services, checks }
    }

    /// The services and checks in the catalog.
    fn listed(&self) -> String {
        let Listing { services, checks, .. } = self.listing();
        let checks = checks.iter().map(|check| format!("{}={}", check.check_id, check.status));
        services.iter().map(|service| service.id.clone()).chain(checks).collect::<Vec<_>>().join(" ")
    }

    fn take_writes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.writes)
    }

    fn result(&mut self, of_run: usize, status: Status) {
        let (check_id, run) = (self.started[of_run].check_id.clone(), self.started[of_run].number);
        self.input(Input::Result { check_id, run, verdict: Verdict::new(status, "") });
    }
}

#[test]
fn a_service_is_written_and_removed_with_its_checks_in_one_command() {
    let mut rig = Rig::new();
    assert_eq!((rig.ask(with_ttl("web")), rig.listed()), ("ok".into(), "web web-ttl=critical".into()));
    rig.input(Input::CompareSoon);
    assert_eq!((rig.ask(deregister("web")), rig.listed()), ("ok".into(), String::new()));
    assert_eq!(rig.take_writes(), ["service web", "removal of service web"]);
    assert!(rig.files.is_empty() && rig.statuses.is_empty());
}

#[test]
fn a_changed_service_is_updated_in_place_before_its_old_check_goes() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.ask(register(json!({"ID": "web", "Name": "other", "Check": {"CheckID": "new", "TTL": "1h"}})));
    assert_eq!(rig.take_writes(), ["service web", "service web", "removal of check web-ttl"]);
}

#[test]
fn output_changes_wait_and_status_changes_do_not() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    for (status, output) in [(Status::Passing, "a"), (Status::Passing, "a"), (Status::Passing, "b")] {
        assert_eq!(rig.ask(beat("web-ttl", status, output)), "ok");
    }
    rig.input(Input::CompareSoon);
    assert_eq!((rig.take_writes(), rig.commits), (vec!["service web".into(), "check web-ttl".into()], 1));
    rig.pass(300_000);
    assert_eq!((rig.take_writes(), &*rig.listing().checks[0].output), (vec!["check web-ttl".into()], "b"));
}

#[test]
fn the_outputs_of_failing_checks_are_written_on_request() {
    let mut rig = Rig::new();
    for (id, status) in [("web", Status::Critical), ("db", Status::Passing)] {
        rig.ask(with_ttl(id));
        rig.ask(beat(&format!("{id}-ttl"), status, "former"));
        rig.ask(beat(&format!("{id}-ttl"), status, "latest"));
    }
    rig.take_writes();

    rig.input(Input::WriteOutputs { ticket: 100 });
    assert_eq!((rig.answer(100), rig.take_writes()), ("ok".into(), vec!["check web-ttl".into()]));

    rig.ask(beat("web-ttl", Status::Critical, "even later"));
    rig.server_fault = Some(None);
    for ticket in [101, 102] {
        rig.input(Input::WriteOutputs { ticket });
        assert_eq!(rig.answer(ticket), "waits");
    }
}

#[test]
fn a_change_that_fails_halfway_leaves_nothing() {
    let mut rig = Rig::with(Settings { sidecar_ports: 0..=0, ..settings() });
    let refusal = rig.ask(register(json!({"Name": "web", "Connect": {"SidecarService": {}}})));
    assert!(refusal.starts_with("no port provided"), "{refusal}");
    rig.ask(reload(json!([{"Name": "old"}])));
    let refusal =
        rig.ask(reload(json!([{"Name": "new"}, {"Name": "bad", "Check": {"args": ["x"], "Interval": "1s"}}])));
    assert!(refusal.starts_with("Failed to register service \"bad\": Scripts are disabled"), "{refusal}");
    assert_eq!((rig.listed(), rig.owner.local().services().count(), rig.commits), ("old".into(), 1, 0));
}

#[test]
fn a_failing_disk_refuses_only_new_registrations() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.ask(with_ttl("db"));
    rig.disk_fault = Some(Some("broken"));
    assert_eq!(rig.ask(with_ttl("new")), "failed to persist: broken");
    assert_eq!(rig.ask(with_ttl("web")), "ok", "it is unchanged");
    assert_eq!(rig.ask(beat("web-ttl", Status::Warning, "")), "ok");
    assert_eq!(
        rig.ask(Change::EnterMaintenance { service_id: None, reason: String::new(), token: String::new() }),
        "ok"
    );
    assert!(rig.ask(deregister("db")).contains("The removal is in effect"));
    assert_eq!(rig.listed(), "web _node_maintenance=critical web-ttl=warning");
    rig.disk_fault = None;
    rig.pass(5000);
    let files =
        [FileId::Service("web".into()), FileId::Check("_node_maintenance".into()), FileId::Check("web-ttl".into())];
    assert!(rig.files.keys().eq(&files), "{:?}", rig.files.keys());
}

#[test]
fn a_hung_disk_holds_up_no_status_and_removals_only_for_a_while() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.disk_fault = Some(None);
    assert_eq!([rig.ask(with_ttl("db")), rig.ask(deregister("web"))], ["waits", "waits"]);
    assert_eq!(
        (rig.ask(beat("web-ttl", Status::Passing, "")), rig.listed()),
        ("ok".into(), "web web-ttl=passing".into())
    );
    rig.pass(20_000);
    assert_eq!(rig.answer(rig.tickets - 2), "failed to persist: the disk has not answered for 20 s");
    assert_eq!(rig.listed(), "");
}

#[test]
fn registrations_that_wait_share_one_commit() {
    let mut rig = Rig::new();
    rig.disk_fault = Some(None);
    assert!((0..10).all(|number| rig.ask(with_ttl(&format!("web{number}"))) == "waits"));
    rig.disk_fault = None;
    rig.input(Input::Committed(Ok(())));
    assert_eq!((rig.commits, rig.owner.local().services().count()), (2, 10));
}

#[test]
fn changes_that_wait_for_the_disk_keep_their_order() {
    let mut rig = Rig::new();
    rig.disk_fault = Some(None);
    let changes = [with_ttl("web"), with_ttl("db"), deregister("db"), deregister("web"), with_ttl("web")];
    assert_eq!(changes.map(|change| rig.ask(change)), ["waits"; 5]);

    rig.disk_fault = None;
    rig.input(Input::Committed(Ok(())));
    assert_eq!(rig.listed(), "web web-ttl=critical");
}

#[test]
fn answers_wait_for_slow_servers_but_not_for_absent_ones() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.server_fault = Some(Some(Outcome::Unreachable));
    assert_eq!(rig.ask(beat("web-ttl", Status::Passing, "")), "ok");
    rig.server_fault = None;
    assert_eq!((rig.ask(with_ttl("db")), rig.listed()), ("ok".into(), "db web db-ttl=critical web-ttl=passing".into()));
    rig.server_fault = Some(None);
    assert_eq!(rig.ask(beat("db-ttl", Status::Critical, "")), "ok", "nothing has changed");
    assert_eq!([0, 1].map(|_| rig.ask(beat("db-ttl", Status::Passing, ""))), ["waits", "waits"]);
    rig.pass(6999);
    assert_eq!(rig.answer(rig.tickets), "waits");
    rig.pass(1);
    assert_eq!([rig.answer(rig.tickets), rig.ask(beat("db-ttl", Status::Passing, ""))], ["ok", "ok"]);
    assert_eq!(rig.ask(deregister("web")), "waits");
    rig.pass(500);
    assert_eq!(rig.answer(rig.tickets), "ok");
}

#[test]
fn the_same_registration_again_hardly_waits_and_holds_no_heartbeat() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.ask(beat("web-ttl", Status::Passing, ""));

    rig.server_fault = Some(None);
    assert_eq!(rig.ask(with_ttl("web")), "waits");
    let registration = rig.tickets;
    assert_eq!(rig.ask(beat("web-ttl", Status::Passing, "")), "ok");

    assert_eq!(rig.owner.deadline(), Some(rig.now.uptime + Duration::from_millis(50)));
    rig.pass(50);
    assert_eq!(rig.answer(registration), "ok");
    assert_eq!(rig.ask(beat("web-ttl", Status::Critical, "")), "waits");
}

#[test]
fn a_check_that_is_registered_again_goes_on_and_an_old_run_does_not_count() {
    let mut rig = Rig::new();
    let tcp = |port: u16| {
        let check = json!({"CheckID": "c", "TCP": format!("h:{port}"), "Interval": "1s", "FailuresBeforeCritical": 2});
        register(json!({"Name": "web", "Check": check}))
    };
    rig.ask(tcp(1));
    rig.result(0, Status::Passing);
    rig.result(0, Status::Critical);
    rig.ask(tcp(1));
    assert_eq!((rig.started.len(), rig.listed()), (1, "web c=passing".into()));
    rig.result(0, Status::Critical);
    rig.ask(tcp(2));
    rig.result(0, Status::Passing);
    assert_eq!((rig.started.len(), rig.listed()), (2, "web c=critical".into()));
}

#[test]
fn one_success_is_enough_after_a_registration() {
    let web =
        || register(json!({"Name": "web", "Check": {"TCP": "web:1", "Interval": "1s", "SuccessBeforePassing": 3}}));
    let mut rig = Rig::new();
    rig.ask(web());
    rig.result(0, Status::Critical);
    rig.result(0, Status::Passing);

    rig.ask(web());
    assert_eq!(rig.listed(), "web service:web=critical");
    rig.result(0, Status::Passing);
    assert_eq!(rig.listed(), "web service:web=passing");
}

#[test]
fn a_check_with_a_new_target_runs_at_once_and_its_first_failure_counts() {
    let mut rig = Rig::new();
    let tcp = |port: u16, interval: &str| {
        let check =
            json!({"CheckID": "c", "TCP": format!("h:{port}"), "Interval": interval, "FailuresBeforeCritical": 3});
        register(json!({"Name": "web", "Check": check}))
    };
    rig.ask(tcp(1, "1s"));
    rig.result(0, Status::Passing);

    rig.ask(tcp(1, "2s"));
    rig.result(1, Status::Critical);
    assert_eq!((rig.started[1].is_urgent, rig.listed()), (false, "web c=passing".into()));

    rig.ask(tcp(2, "2s"));
    assert_eq!((rig.started[2].is_urgent, rig.listed()), (true, "web c=passing".into()));

    let verdict = Verdict { is_extra: true, ..Verdict::critical("") };
    rig.input(Input::Result { check_id: "c".into(), run: rig.started[2].number, verdict });
    assert_eq!(rig.listed(), "web c=critical");
}

#[test]
fn an_alias_changes_together_with_its_target() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("db"));
    rig.ask(register(json!({"Name": "a", "Check": {"CheckID": "first", "AliasService": "db"}})));
    rig.ask(register(json!({"Name": "b", "Check": {"CheckID": "second", "AliasService": "a"}})));
    rig.ask(beat("db-ttl", Status::Passing, ""));
    assert_eq!(rig.listed(), "a b db db-ttl=passing first=passing second=passing");
    rig.ask(deregister("db"));
    assert_eq!(rig.listed(), "a b first=critical second=critical");
}

#[test]
fn a_restart_takes_a_missing_or_worse_status_from_the_catalog() {
    let mut rig = Rig::new();
    rig.ask(register(json!({"Name": "web", "Check": {"CheckID": "tcp", "TCP": "h:1", "Interval": "1s"}})));
    rig.result(0, Status::Passing);
    for id in ["db", "ok"] {
        rig.ask(with_ttl(id));
        rig.ask(beat(&format!("{id}-ttl"), Status::Passing, ""));
    }
    rig.disk_fault = Some(Some("broken"));
    rig.ask(beat("db-ttl", Status::Critical, ""));
    rig.take_writes();
    rig.restart(settings(), |_| {});
    assert_eq!(
        (rig.listed(), rig.take_writes()),
        ("db ok web db-ttl=critical ok-ttl=passing tcp=passing".into(), vec![])
    );
    assert!(rig.started[1].is_urgent, "the status from the catalog may be old");

    rig.disk_fault = None;
    rig.restart(settings(), |_| {});
    assert_eq!(rig.statuses["db-ttl"].status, "critical");
}

#[test]
fn a_stored_check_that_cannot_run_keeps_its_service_out() {
    let mut rig = Rig::with(Settings { enable_remote_script_checks: true, ..settings() });
    rig.ask(register(json!({"Name": "a", "Check": {"args": ["true"], "Interval": "1s", "Status": "passing"}})));
    rig.ask(register(json!({"Name": "b", "Check": {"TTL": "1h", "Status": "passing"}})));
    rig.files.remove(&FileId::Check("service:b".into()));
    rig.started.clear();
    rig.restart(settings(), |loaded| {
        drop(loaded.damaged.insert(FileId::Check("service:b".into()).path(), String::new()))
    });
    assert_eq!((rig.listed(), rig.started.len()), ("a b service:a=critical service:b=critical".into(), 0));
    rig.ask(register(json!({"Name": "b", "Check": {"TTL": "1h"}})));
    assert_eq!(rig.ask(beat("service:b", Status::Passing, "")), "ok");
}

#[test]
fn ids_that_differ_in_case_share_one_record_in_the_catalog() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("Web"));
    rig.ask(with_ttl("web"));
    rig.ask(beat("web-ttl", Status::Passing, ""));
    assert_eq!((rig.listed(), rig.owner.local().services().count()), ("web Web-ttl=critical".into(), 2));
    rig.take_writes();
    rig.input(Input::CompareSoon);
    assert_eq!(rig.take_writes(), [""; 0]);
    rig.ask(deregister("Web"));
    assert_eq!(rig.listed(), "web web-ttl=passing");
}

#[test]
fn a_comparison_removes_strays_but_not_the_records_of_the_servers() {
    let mut rig = Rig::new();
    rig.ask(register(json!({"Name": "consul"})));
    rig.ask(with_ttl("stray"));
    let definition = serde_json::from_value(json!({"Name": "serfHealth", "TTL": "1h"})).unwrap();
    rig.ask(Change::RegisterCheck { definition, token: String::new() });
    rig.files.clear();
    rig.take_writes();
    rig.restart(settings(), |_| {});
    assert_eq!(
        (rig.listed(), rig.take_writes()),
        ("consul serfHealth=critical".into(), vec!["removal of service stray".into()])
    );
}

#[test]
fn an_agent_that_has_left_does_not_bring_its_services_back() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.input(Input::StopSync);
    rig.catalog = State::default();
    assert_eq!(rig.ask(beat("web-ttl", Status::Passing, "")), "ok");
    rig.pass(600_000);
    assert_eq!(rig.listed(), "");
}

#[test]
fn leaving_maintenance_removes_a_check_that_only_the_catalog_has() {
    let settings = Settings { has_acls: true, ..settings() };
    let mut rig = Rig::with(settings.clone());
    rig.ask(register(json!({"Name": "web"})));
    let (before, service_id) = (rig.files.clone(), Some("web".to_owned()));
    rig.ask(Change::EnterMaintenance { service_id: service_id.clone(), reason: String::new(), token: String::new() });
    let catalog = rig.catalog.clone();
    // The agent crashes before it has stored the check, and its comparison does not show it.
    rig.files = before;
    rig.restart(settings, |_| {});
    rig.catalog = catalog;
    assert_eq!(rig.listed(), "web _service_maintenance:web=critical");
    assert_eq!(rig.ask(Change::LeaveMaintenance { service_id }), "ok");
    assert_eq!(rig.listed(), "web");
}

#[test]
fn the_versions_count_what_has_changed() {
    let mut rig = Rig::new();
    let mut changes = |change| {
        let before = (rig.owner.version(), rig.owner.services_version());
        rig.ask(change);
        (rig.owner.version() > before.0, rig.owner.services_version() > before.1)
    };

    assert_eq!(changes(with_ttl("web")), (true, true));
    assert_eq!(changes(beat("web-ttl", Status::Passing, "")), (true, false));
    assert_eq!(changes(deregister("web")), (true, true));
}

#[test]
fn the_first_status_of_a_ttl_check_is_stored_until_the_check_goes() {
    let mut rig = Rig::new();
    let passing = |id| json!({"Name": id, "Check": {"CheckID": id, "TTL": "1h", "Status": "passing"}});
    rig.ask(register(passing("web")));
    rig.ask(reload(json!([passing("configured")])));
    rig.ask(with_ttl("critical"));
    assert!(rig.statuses.keys().eq(["web"]), "{:?}", rig.statuses);

    rig.ask(deregister("web"));
    assert!(rig.statuses.is_empty());
}

#[test]
fn a_registration_is_not_acknowledged_while_its_file_is_in_doubt() {
    let mut rig = Rig::new();
    let web = |port: u16| register(json!({"Name": "web", "Port": port}));
    rig.ask(web(1));
    rig.disk_fault = Some(None);
    rig.ask(web(2));
    rig.input(Input::Committed(Err(Failure { reason: "broken".into(), may_persist: true })));

    assert_eq!(rig.ask(web(1)), "waits", "the disk may have the refused port");
}

#[test]
fn the_queue_for_the_disk_has_a_limit() {
    let mut rig = Rig::new();
    rig.disk_fault = Some(None);
    rig.ask(with_ttl("web"));

    let refusal = (0..10_000).map(|_| rig.ask(with_ttl("db"))).find(|answer| answer != "waits");
    assert_eq!(refusal.as_deref(), Some("failed to persist: too many changes are waiting for the disk"));
}

#[test]
fn a_failing_disk_is_logged_once_and_recovers_only_with_a_new_file() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("old"));
    rig.disk_fault = Some(Some("full"));
    for id in ["a", "b", "c"] {
        rig.ask(with_ttl(id));
    }

    rig.disk_fault = None;
    rig.ask(deregister("old"));
    assert_eq!(rig.notices, [Notice::DiskFailed { reason: "full".into() }]);

    rig.ask(with_ttl("a"));
    assert_eq!(rig.notices[1..], [Notice::DiskRecovered]);
}

#[test]
fn a_removal_gets_its_own_commit_after_one_with_new_files_has_failed() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.disk_fault = Some(Some("full"));
    rig.ask(Change::EnterMaintenance { service_id: None, reason: String::new(), token: String::new() });
    rig.disk_fault = Some(None);
    rig.ask(deregister("web"));

    rig.disk_fault = None;
    rig.input(Input::Committed(Err(Failure { reason: "full".into(), may_persist: false })));
    assert_eq!((rig.answer(rig.tickets), rig.files.len()), ("ok".into(), 0));
}

#[test]
fn a_mistake_is_logged_when_it_appears() {
    let mut rig = Rig::new();
    let web = |port: i64| register(json!({"Name": "web", "Port": port, "Check": {"CheckID": "c", "TTL": "1h"}}));
    for port in [80, 70_000, 70_000] {
        rig.ask(web(port));
    }
    rig.ask(reload(json!([{"Name": "db", "Check": {"CheckID": "c", "TTL": "1h"}}])));

    let texts = [
        "The port 70000 is not between 0 and 65535.",
        r#"Another service has brought the check ID "c" too, so this one's check is now "c@web". Give each check its own ID."#,
    ];
    assert_eq!(rig.notices, texts.map(|text| Notice::Mistake { service_id: "web".into(), text: text.into() }));
}

#[test]
fn maintenance_is_logged_when_it_begins_and_ends() {
    let mut rig = Rig::new();
    for _ in 0..2 {
        rig.ask(Change::EnterMaintenance { service_id: None, reason: String::new(), token: String::new() });
    }
    rig.ask(Change::LeaveMaintenance { service_id: None });

    assert_eq!(rig.notices, [true, false].map(|is_on| Notice::Maintenance { service_id: String::new(), is_on }));
}
