//! What an agent knows while the catalog lacks its changes.

use serde_json::json;
use state::timeline::ServiceTimeline;
use state::{Command, Index, Query as _, ReadSet};

use super::{Input, Outcome, Rig, Status, beat, register, with_ttl};

fn lag_after(rig: &mut Rig, seconds: u64) -> u64 {
    rig.pass(seconds * 1000);
    rig.owner.sample_lag(rig.now).as_secs()
}

#[test]
fn the_lag_grows_until_the_catalog_has_the_change() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    assert_eq!((lag_after(&mut rig, 5), rig.owner.awaits_servers()), (0, false));

    rig.server_fault = Some(Some(Outcome::Denied));
    rig.ask(beat("web-ttl", Status::Passing, ""));
    assert_eq!([0, 2, 3].map(|seconds| lag_after(&mut rig, seconds)), [0, 2, 5]);

    rig.server_fault = None;
    rig.pass(600_000);
    assert_eq!((lag_after(&mut rig, 1), rig.listed()), (0, "web web-ttl=passing".into()));
}

#[test]
fn a_report_withdraws_only_the_writes_that_are_outdated() {
    let mut rig = Rig::new();
    let services = ["web", "db"];
    services.iter().for_each(|id| drop(rig.ask(with_ttl(id))));
    rig.take_writes();

    rig.server_fault = Some(None);
    rig.ask(beat("db-ttl", Status::Warning, "slow"));
    rig.ask(beat("db-ttl", Status::Warning, "only the output is new"));
    rig.ask(with_ttl("db"));

    // Each further failure would lengthen the pause before the next attempt.
    for status in [Status::Warning, Status::Critical, Status::Warning, Status::Critical] {
        rig.ask(beat("web-ttl", status, ""));
        rig.input(Input::Reported);
    }

    rig.ask(beat("web-ttl", Status::Passing, ""));
    rig.server_fault = None;
    rig.input(Input::Reported);
    assert_eq!(rig.take_writes(), ["check web-ttl"]);
    assert_eq!(rig.listed(), "db web db-ttl=critical web-ttl=passing");
}

#[test]
fn a_check_without_a_result_makes_no_instance_critical() {
    let mut rig = Rig::new();
    let probe = json!({"TCP": "db:1", "Interval": "1s"});
    rig.ask(register(json!({"Name": "web", "Checks": [probe, probe]})));
    let status = |rig: &Rig| rig.owner.local().known_statuses().next().unwrap().1;
    assert_eq!(status(&rig), None);

    let results = [(0, Status::Critical), (0, Status::Passing), (1, Status::Warning)].map(|(run, result)| {
        rig.result(run, result);
        status(&rig)
    });
    assert_eq!(results, [Some(Status::Critical), None, Some(Status::Warning)]);
}

#[test]
fn a_check_that_the_leader_has_added_stays_until_the_catalog_has_the_truth() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    let check = |id, status| json!({"Node": "n1", "CheckID": id, "ServiceID": "web", "Status": status});
    let checks = [check("web-ttl", "passing"), check("_unsynced:web", "critical")];
    let request = json!({"Node": "n1", "Address": "10.0.0.1", "SkipNodeUpdate": true, "Checks": checks});
    rig.catalog.apply(Index(100), Command::Register(serde_json::from_value(request).unwrap()));

    let listings = [(); 2].map(|()| {
        rig.input(Input::CompareSoon);
        rig.pass(10_000);
        rig.listed()
    });
    assert_eq!(listings, ["web _unsynced:web=critical web-ttl=critical", "web web-ttl=critical"]);
}

#[test]
fn an_alias_that_may_only_lack_servers_makes_no_instance_critical() {
    let mut rig = Rig::new();
    rig.ask(register(json!({"Name": "web", "Check": {"AliasNode": "other"}})));
    rig.ask(register(json!({"Name": "sidecar", "Check": {"AliasService": "web"}})));

    for (result, expected) in [(Status::Passing, Some(Status::Passing)), (Status::Critical, None)] {
        rig.result(0, result);
        assert_eq!(["web", "sidecar"].map(|id| rig.owner.local().known_status(id)), [expected; 2]);
    }
}

#[test]
fn the_first_output_of_a_failure_is_written_at_once() {
    let mut rig = Rig::new();
    rig.ask(with_ttl("web"));
    rig.take_writes();

    let writes = ["refused", "refused again"].map(|output| {
        rig.ask(beat("web-ttl", Status::Critical, output));
        rig.take_writes().len()
    });
    assert_eq!(writes, [1, 0]);
}

#[test]
fn a_long_outage_makes_the_timelines_of_the_changed_services_partial() {
    for (millis, expected) in [(120_000, [true, true, false]), (9000, [false; 3])] {
        let mut rig = Rig::new();
        ["web", "db"].iter().for_each(|id| drop(rig.ask(with_ttl(id))));

        rig.server_fault = Some(Some(Outcome::Unreachable));
        rig.ask(beat("web-ttl", Status::Passing, ""));
        rig.ask(beat("web-ttl", Status::Critical, ""));
        rig.ask(with_ttl("new"));
        rig.server_fault = None;
        rig.pass(millis);

        let is_partial = |name: &str| {
            let query = ServiceTimeline { service_name: name.into(), since: None };
            query.run(&rig.catalog, &mut ReadSet::default()).unwrap().answer.partial
        };
        assert_eq!(["web", "new", "db"].map(is_partial), expected);
    }
}
