//! What the owner does without an input. It is woken only at the deadlines that it names.

use std::time::Duration;

use serde_json::json;
use state::timeline::{Cause, ServiceTimeline};
use state::{Query, ReadSet};

use super::{Rig, beat, deregister, register, settings, with_ttl};
use crate::Settings;
use crate::change::Change;
use crate::check::{Status, Verdict};
use crate::owner::{Input, Notice};

impl Rig {
    fn idle(&mut self, seconds: u64) {
        let end = self.now.uptime + Duration::from_secs(seconds);

        while let Some(deadline) = self.owner.deadline().filter(|deadline| *deadline <= end) {
            assert!(deadline > self.now.uptime, "the owner would spin");
            self.now.uptime = deadline;
            self.pass(0);
        }
        self.now.uptime = end;
    }
}

#[test]
fn a_ttl_expires_on_time_and_a_registration_restarts_it() {
    let mut rig = Rig::new();
    let web = || register(json!({"Name": "web", "Check": {"CheckID": "c", "TTL": "7s"}}));
    rig.ask(web());
    rig.ask(beat("c", Status::Passing, ""));
    rig.idle(6);

    rig.ask(web());
    rig.idle(6);
    assert_eq!(rig.listed(), "web c=passing");
    rig.idle(1);
    assert_eq!((rig.listed(), &*rig.statuses["c"].status), ("web c=critical".into(), "critical"));

    rig.idle(100);
    let is_expiry = |notice: &&Notice| matches!(notice, Notice::Status { has_missed_ttl: true, .. });
    assert_eq!(rig.notices.iter().filter(is_expiry).count(), 1, "it expires once");
}

#[test]
fn a_critical_service_is_reaped_but_not_while_a_registration_is_stored() {
    let mut rig = Rig::new();
    let check = json!({"CheckID": "c", "TTL": "1h", "DeregisterCriticalServiceAfter": "80s"});
    rig.ask(register(json!({"Name": "web", "Check": check})));
    rig.ask(beat("c", Status::Critical, ""));
    rig.idle(85);

    rig.disk_fault = Some(None);
    rig.ask(register(json!({"Name": "db"})));
    rig.idle(10);
    assert_eq!(rig.listed(), "web c=critical");

    rig.disk_fault = None;
    rig.input(Input::Committed(Ok(())));
    assert_eq!(rig.listed(), "db");
}

fn reaped_after_a_minute() -> Change {
    let check = json!({"CheckID": "c", "TCP": "h:1", "Interval": "40s", "DeregisterCriticalServiceAfter": "1m"});
    register(json!({"Name": "web", "Check": check}))
}

#[test]
fn only_the_failure_of_a_regular_run_starts_the_deregistration_timer() {
    let mut rig = Rig::new();
    rig.ask(reaped_after_a_minute());
    let verdict = Verdict { is_extra: true, ..Verdict::critical("") };
    rig.input(Input::Result { check_id: "c".into(), run: rig.started[0].number, verdict });
    rig.idle(600);
    assert_eq!(rig.listed(), "web c=critical");

    rig.result(0, Status::Critical);
    rig.idle(90);
    assert_eq!(rig.listed(), "");
}

#[test]
fn a_registration_restarts_the_deregistration_timer() {
    let mut rig = Rig::new();
    rig.ask(reaped_after_a_minute());
    rig.result(0, Status::Critical);
    rig.idle(55);

    rig.ask(reaped_after_a_minute());
    rig.idle(10);
    rig.result(0, Status::Critical);
    rig.idle(55);
    assert_eq!(rig.listed(), "web c=critical");

    rig.idle(30);
    assert_eq!(rig.listed(), "");
}

#[test]
fn a_ttl_check_without_a_report_is_reaped_only_after_its_ttl() {
    let mut rig = Rig::new();
    let check = json!({"CheckID": "c", "TTL": "5m", "DeregisterCriticalServiceAfter": "1m"});
    rig.ask(register(json!({"Name": "web", "Check": check})));
    rig.idle(360);
    assert_eq!(rig.listed(), "web c=critical");

    rig.idle(30);
    assert_eq!(rig.listed(), "");

    let query = ServiceTimeline { service_name: "web".into(), since: None };
    let timeline = query.run(&rig.catalog, &mut ReadSet::default()).unwrap().answer;
    assert_eq!(timeline.entries.last().map(|entry| entry.cause), Some(Cause::Timeout));
}

#[test]
fn a_hung_commit_is_given_up_and_its_files_are_written_later() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.disk_fault = Some(None);
    rig.ask(deregister("web"));
    rig.idle(19);
    assert_eq!((rig.answer(rig.tickets), rig.owner.backlog().unstored_files), ("waits".into(), 2));

    rig.idle(1);
    assert!(rig.answer(rig.tickets).contains("has not answered"));

    rig.disk_fault = None;
    rig.input(Input::Committed(Ok(())));
    rig.idle(5);
    assert_eq!((rig.files.len(), rig.owner.backlog().unstored_files), (0, 0));
}

#[test]
fn a_stored_removal_is_deleted_once_the_catalog_has_it() {
    let mut rig = Rig::with(Settings { has_acls: true, ..settings() });
    rig.ask(with_ttl("web"));
    rig.ask(deregister("web"));
    assert!(!rig.files.is_empty());

    rig.idle(5);
    assert!(rig.files.is_empty());
}
