//! Each test breaks a healthy cluster of three servers in one way. `s1` leads, and the client agent `c1` asks.

use crate::facts::{
    AgentFacts, Answer, Backup, Certificate, Client, Clock, Contact, Datacenter, Facts, Follower, Gateways, Gossip,
    History, LeaderFacts, Peer, Peering, Process, Replication, Server, ServerFacts, Token, Trouble,
};
use crate::{Report, Status, examine};

const DAY: i64 = 86_400;
const NOW: i64 = 20_000 * DAY;

fn healthy() -> Facts {
    let peer = |n| Peer { id: format!("id{n}"), address: format!("10.0.0.{n}:8300"), is_voter: true };
    let own = AgentFacts { now: NOW, ..AgentFacts::default() };
    let server = |n| {
        let leader = (n == 1).then(|| LeaderFacts { level: 9, ..LeaderFacts::default() });
        let server = ServerFacts { leads: n == 1, peers: [1, 2, 3].map(peer).into(), leader, ..ServerFacts::default() };
        let facts = Ok(AgentFacts { server: Some(server), ..own.clone() });
        let answer = Answer { id: None, leader: peer(1).address, clock: Some(Clock::default()), facts };
        Server {
            id: peer(n).id,
            name: format!("s{n}"),
            address: peer(n).address,
            version: "Curule 0.9.0".into(),
            level: 9,
            expected_servers: 3,
            contact: Contact::Answered(Box::new(answer)),
            ..Server::default()
        }
    };
    Facts { node: "c1".into(), servers: [1, 2, 3].map(server).into(), client: Some(own.clone()), ..Facts::default() }
}

fn answer(facts: &mut Facts, n: usize) -> &mut Answer {
    let Contact::Answered(answer) = &mut facts.servers[n - 1].contact else { panic!("s{n} has not answered") };
    answer
}

fn server(facts: &mut Facts, n: usize) -> &mut ServerFacts {
    answer(facts, n).facts.as_mut().unwrap().server.as_mut().unwrap()
}

fn leader(facts: &mut Facts) -> &mut LeaderFacts {
    server(facts, 1).leader.as_mut().unwrap()
}

fn stop(facts: &mut Facts, n: usize, gossip: Gossip) {
    (facts.servers[n - 1].gossip, facts.servers[n - 1].contact) = (gossip, Contact::Failed("refused".into()));
}

fn depose(facts: &mut Facts) {
    (server(facts, 1).leads, server(facts, 1).leader) = (false, None);
    (1..=3).for_each(|n| answer(facts, n).leader.clear());
}

fn trouble(kind: &str, peer: &str) -> Vec<Trouble> {
    vec![Trouble { kind: kind.into(), peer: peer.into(), cause: "why".into() }]
}

/// `expected` has the findings as `code` or `code@node`, separated by spaces.
#[track_caller]
fn check(expected: &str, change: impl FnOnce(&mut Facts)) -> Report {
    let mut facts = healthy();
    change(&mut facts);
    let report = examine(&facts);
    let found = report.findings.iter().map(|it| format!("{}@{}", it.code, it.node).trim_end_matches('@').to_owned());
    assert_eq!(found.collect::<Vec<_>>().join(" "), expected, "{report:#?}");
    report
}

#[test]
fn healthy_clusters_are_silent() {
    assert_eq!(check("", |_| ()).status, Status::Ok);
    let single = check("", |facts| {
        facts.servers.truncate(1);
        facts.servers[0].expected_servers = 0;
        server(facts, 1).peers.truncate(1);
    });
    assert_eq!(single.status, Status::Ok);
    let replaced = Server { id: "old".into(), gossip: Gossip::Left, ..Server::default() };
    assert_eq!(check("", |facts| facts.servers.push(replaced)).status, Status::Ok);
}

#[test]
fn gossip_and_the_rpc_port_tell_what_is_wrong_with_a_server() {
    let down = check("server_down@s3", |facts| {
        stop(facts, 3, Gossip::Failed);
        server(facts, 1).troubles = trouble("peer_unreachable", "10.0.0.3:8300");
        leader(facts).followers = vec![Follower { id: "id3".into(), is_unhealthy: true, ..Follower::default() }];
    });
    assert_eq!((down.status, &*down.unchecked[0].node), (Status::Warning, "s3"));
    assert!(down.findings[0].cause.ends_with("With 2 of 3 voters, the cluster survives no further failure"));
    check("server_unreachable@s3", |facts| stop(facts, 3, Gossip::Alive));
    check("server_down@s3", |facts| stop(facts, 3, Gossip::Left));
    check("gossip_blocked@s3", |facts| facts.servers[2].gossip = Gossip::Failed);
    check("server_down@10.0.0.3:8300", |facts| facts.servers.truncate(2));
    // The followers still hear from it.
    check("server_unreachable@s1", |facts| stop(facts, 1, Gossip::Alive));
}

#[test]
fn a_removed_server_is_still_missed() {
    let report = check("too_few_servers", |facts| {
        stop(facts, 3, Gossip::Left);
        server(facts, 1).peers.truncate(2);
    });
    assert!(report.findings[0].cause.ends_with("removed: s3"));
    check("too_few_servers", |facts| facts.servers[0].expected_servers = 5);
}

#[test]
fn a_server_that_waits_for_its_vote_is_named() {
    let report = check("too_few_servers", |facts| server(facts, 1).peers[2].is_voter = false);
    assert!(report.findings[0].cause.ends_with("vote once they are stable: s3"), "{}", report.findings[0].cause);
}

#[test]
fn the_last_voter_of_a_managed_cluster_misses_the_others() {
    let report = check("too_few_servers", |facts| {
        facts.servers.truncate(1);
        facts.servers[0].expected_servers = 0;
        server(facts, 1).peers.truncate(1);
        leader(facts).members.servers = 3;
    });
    assert_eq!(report.findings[0].cause, "the cluster has 3 servers as members, but only one of them votes");
}

#[test]
fn a_missing_leader_has_one_of_several_causes() {
    check("no_leader", depose);
    let lost = check("quorum_lost server_down@s2 server_down@s3", |facts| {
        depose(facts);
        (2..=3).for_each(|n| stop(facts, n, Gossip::Failed));
    });
    assert_eq!((lost.status, &*lost.findings[0].cause), (Status::Critical, "1 of 3 voters answer, and 2 are needed"));
    let new = check("no_leader", |facts| {
        depose(facts);
        (1..=3).for_each(|n| server(facts, n).peers.clear());
    });
    assert!(new.findings[0].cause.contains("not formed"));
    check("no_leader", |facts| {
        depose(facts);
        answer(facts, 3).leader = "10.0.0.1:8300".into();
        server(facts, 3).is_cut_off = true;
    });
    check("no_servers", |facts| facts.servers.clear());
    check("no_servers server_unreachable@s1 server_unreachable@s2 server_unreachable@s3", |facts| {
        (1..=3).for_each(|n| stop(facts, n, Gossip::Alive));
    });
    check("several_leaders", |facts| server(facts, 2).leads = true);
}

#[test]
fn followers_that_do_not_follow_are_named_once() {
    let unhealthy = || vec![Follower { id: "ID2".into(), is_unhealthy: true, ..Follower::default() }];
    check("server_behind@s2", |facts| leader(facts).followers = unhealthy());
    check("server_behind@s2", |facts| {
        answer(facts, 2).leader.clear();
        leader(facts).followers = unhealthy();
    });
    check("server_behind@s2", |facts| server(facts, 2).is_catching_up = true);
    check("repairing@s2", |facts| {
        server(facts, 2).is_catching_up = true;
        server(facts, 2).troubles = trouble("repairing", "");
    });
    check("server_not_member@s4", |facts| {
        facts.servers.push(Server { id: "id4".into(), name: "s4".into(), ..facts.servers[1].clone() });
    });
    check("state_diverged@s2", |facts| {
        leader(facts).followers =
            vec![Follower { id: "id2".into(), differences: vec!["kv".into()], ..Follower::default() }];
    });
}

#[test]
fn troubles_become_findings_even_if_they_are_unknown() {
    assert_eq!(check("disk_full@s2", |it| server(it, 2).troubles = trouble("disk_full", "")).status, Status::Critical);
    assert_eq!(check("on_fire@s2", |it| server(it, 2).troubles = trouble("on_fire", "")).status, Status::Warning);
    let report =
        check("peer_unreachable@s1", |it| server(it, 1).troubles = trouble("peer_unreachable", "10.0.0.3:8300"));
    assert_eq!(report.findings[0].cause, "s3 at 10.0.0.3:8300: why");
}

#[test]
fn older_servers_and_clients_are_unchecked() {
    let report = check("", |facts| {
        facts.older_clients = 2;
        for n in 1..=3 {
            (answer(facts, n).facts, answer(facts, n).clock) = (Err("too old".into()), None);
        }
    });
    assert_eq!((report.status, report.unchecked.len()), (Status::Unknown, 9));
}

#[test]
fn an_unfinished_upgrade_is_found() {
    let mixed = check("versions_differ", |facts| {
        (facts.servers[1].version, facts.servers[1].level) = ("Curule 0.8.0".into(), 8);
        leader(facts).level = 8;
    });
    assert_eq!(mixed.findings[0].cause, "Curule 0.8.0 on s2; Curule 0.9.0 on s1, s3");
    check("feature_level_held", |facts| leader(facts).level = 8);
    check("", |facts| {
        facts.servers.push(Server { id: "consul".into(), version: "Consul 1.16.3".into(), ..Server::default() });
        server(facts, 1).is_migrating = true;
    });
}

#[test]
fn the_clock_that_differs_from_most_is_named() {
    let set = |facts: &mut Facts, n, ahead_ms, error_ms| answer(facts, n).clock = Some(Clock { ahead_ms, error_ms });
    let report = check("clock_skew@s1", |facts| set(facts, 1, -90_000, 0));
    assert_eq!(report.findings[0].cause, "its clock is 1m30s behind that of s2");
    check("clock_skew@c1", |facts| (1..=3).for_each(|n| set(facts, n, 6000, 0)));
    check("", |facts| set(facts, 1, 5000, 0));
    check("", |facts| set(facts, 1, 6000, 1500));
}

#[test]
fn both_ends_of_a_certificate_are_checked() {
    for (start, end, is_of_mesh, expected) in [
        (-334 * DAY, 31 * DAY, false, ""),
        (-335 * DAY, 30 * DAY, false, "certificate_expiring@c1"),
        (-2 * DAY, DAY, false, ""),
        (-DAY, -1, false, "certificate_expired@c1"),
        (1, DAY, false, "certificate_not_yet_valid@c1"),
        (-3 * DAY, 3600, true, "mesh_certificate_expiring@c1"),
        (30 * DAY, 33 * DAY, true, "mesh_certificate_invalid@c1"),
    ] {
        let certificate = Certificate { name: "it".into(), not_before: NOW + start, not_after: NOW + end, is_of_mesh };
        check(expected, |facts| facts.client.as_mut().unwrap().certificates.push(certificate.clone()));
        check(expected.trim_end_matches("@c1"), |facts| leader(facts).certificates.push(certificate));
    }
}

#[test]
fn tokens_are_checked() {
    for (token, expected) in [
        (Token { is_rejected: true, ..Token::default() }, "token_rejected@s2"),
        (Token { lacks: "node:write".into(), ..Token::default() }, "token_lacks_permission@s2"),
        (Token { created: NOW - DAY, expires: Some(NOW + 60), ..Token::default() }, "token_expiring@s2"),
        (Token { created: NOW - DAY, expires: Some(NOW + DAY), ..Token::default() }, ""),
    ] {
        check(expected, |facts| answer(facts, 2).facts.as_mut().unwrap().tokens.push(token));
    }
}

#[test]
fn thousands_of_client_agents_make_a_short_report() {
    let report = check("clients_failed clients_report", |facts| {
        let codes = vec!["token_rejected".to_owned()];
        let client = |n| Client { name: Some(format!("n{n}")), has_failed: false, codes: codes.clone() };
        facts.clients = (0..5000).map(client).collect();
        facts.clients.push(Client { name: None, has_failed: true, codes: vec!["clock_skew".into()] });
    });
    assert_eq!(report.findings[0].cause, "gossip has lost 1 client agent");
    assert!(report.findings[1].cause.ends_with("n8, n9 and 4990 more"));
}

#[test]
fn backups_and_copies_are_checked() {
    for (age_seconds, error, expected) in [(120, "", ""), (122, "", "backup_overdue"), (5, "no", "backup_failed")] {
        let backup = Backup { interval_seconds: 60, age_seconds, error: error.into(), ..Backup::default() };
        assert_eq!(check(expected, |facts| leader(facts).backups.push(backup)).backups[0].age_seconds, None);
    }
    let (name, prune_error) = ("newest".to_owned(), "denied".to_owned());
    let backup = Backup { interval_seconds: 60, age_seconds: 5, name, prune_error, ..Backup::default() };
    let report = check("backups_not_pruned", |facts| leader(facts).backups.push(backup));
    assert_eq!(report.backups[0].age_seconds, Some(5));
    check("", |facts| server(facts, 1).has_backups = Some(false));
    check("backups_not_configured@s1", |facts| (1..=2).for_each(|n| server(facts, n).has_backups = Some(n == 2)));
    for (is_mirror, lag_seconds, error, expected) in
        [(false, 5, "", ""), (false, 5, "denied", "replication_behind"), (true, 61, "", "mirror_behind")]
    {
        let copy = Replication { is_mirror, lag_seconds, error: error.into(), ..Replication::default() };
        check(expected, |facts| leader(facts).replications.push(copy));
    }
    check("datacenter_unreachable", |facts| {
        leader(facts).datacenters =
            ["", "down"].map(|error| Datacenter { name: "dc".into(), error: error.into() }).into();
    });
}

#[test]
fn peerings_and_gateways_are_checked() {
    for (peering, expected) in [
        (Peering::default(), ""),
        (Peering { is_disconnected: true, ..Peering::default() }, "peering_failing"),
        (Peering { has_refusal: true, ..Peering::default() }, "peering_failing"),
        (Peering { is_terminated: true, ..Peering::default() }, "peering_terminated"),
    ] {
        check(expected, |facts| leader(facts).peerings.push(peering));
    }
    let one = Gateways { registered: 2, healthy: 1, ..Gateways::default() };
    for (gateways, expected) in [
        (Gateways { carry_peerings: true, ..one.clone() }, ""),
        (Gateways { healthy: 0, ..one.clone() }, "gateways_down"),
        (Gateways { carry_federation: true, ..one.clone() }, "gateways_down"),
        (Gateways { carry_federation: true, for_servers: 1, ..one }, ""),
        (Gateways { carry_peerings: true, ..Gateways::default() }, "gateways_down"),
    ] {
        check(expected, |facts| leader(facts).gateways = gateways);
    }
}

#[test]
fn external_checks_without_an_agent_are_reported() {
    check("external_checks_not_run", |facts| leader(facts).unattended_checks.count = 1);
    check("external_checks_yielded", |facts| leader(facts).unattended_checks.left_to = Some("consul-esm".into()));
    check("agents_not_synced", |facts| leader(facts).unsynced_agents.count = 1);
}

#[test]
fn renewals_and_the_invitations_of_groups_are_watched() {
    check("renewal_overdue", |facts| leader(facts).members.overdue = 1);
    check("invitation_ending", |facts| leader(facts).members.ending_groups.extend([("web".to_owned(), 1)]));
    check("group_cannot_grow", |facts| leader(facts).members.stalled_groups.push(Default::default()));
    check("joins_refused", |facts| leader(facts).members.refused_joins.push(Default::default()));
    check("renewal_failed@c1", |facts| facts.client.as_mut().unwrap().process.renewal_fault = "no route".into());
}

#[test]
fn a_cluster_whose_client_agents_are_all_off_is_reported() {
    for (lasting, running, expected) in [(2, 0, "clients_off"), (2, 1, ""), (0, 0, "")] {
        check(expected, |facts| {
            leader(facts).members.lasting_clients = lasting;
            leader(facts).members.running_clients = running;
        });
    }
}

#[test]
fn an_expelled_server_is_not_missed() {
    for (expelled, expected) in [("gone", ""), ("other", "server_unreachable@s4")] {
        check(expected, |facts| {
            let contact = Contact::Failed("connection refused".into());
            facts.servers.push(Server { name: "s4".into(), id: "gone".into(), contact, ..facts.servers[0].clone() });
            leader(facts).members.expelled_servers.push(expelled.into());
        });
    }
}

#[test]
fn a_server_that_a_recovery_has_left_out_gets_one_finding() {
    check("server_left_out@s4", |facts| {
        let contact = Contact::Failed("connection refused".into());
        facts.servers.push(Server { name: "s4".into(), id: "lost".into(), contact, ..facts.servers[0].clone() });
        leader(facts).members.left_out_servers.push("s4".into());
    });
}

#[test]
fn one_short_pause_does_not_count_as_late_checks() {
    for (all, late, without_files, expected) in
        [(9, 9, 0, ""), (1000, 100, 0, ""), (1000, 250, 0, "checks_late@c1"), (1000, 1, 1, "checks_late@c1")]
    {
        let runs = crate::facts::CheckRuns { all, late, without_files };
        check(expected, |facts| facts.client.as_mut().unwrap().process.check_runs = runs);
    }
}

#[test]
fn a_status_of_a_later_version_is_unknown() {
    assert_eq!(Status::from("fatal".to_owned()), Status::Unknown);
    assert_eq!(Status::from(Status::Critical.word().to_owned()), Status::Critical);
}

#[test]
fn agents_name_their_own_faults() {
    check("", |facts| facts.client.as_mut().unwrap().process.late_probes = 4);
    check("duplicate_node@c1", |facts| facts.client.as_mut().unwrap().process.doubles = vec!["a clone".into()]);
    check("offline_discovery@c1", |facts| facts.client.as_mut().unwrap().process.answers_offline = true);
    check("awaiting_history@c1 reload_failed@c1", |facts| {
        let server_refusal = "an empty server leads alone".into();
        let process = Process { server_refusal, answers_offline: true, has_failed_reload: true, ..Process::default() };
        facts.client.as_mut().unwrap().process = process;
    });
    check("reload_failed@s2 log_blocked@s2 registrations_not_stored@s2 packet_loss@s2", |facts| {
        let (blocked_logs, storage_fault) = (vec!["file".into()], "no space".into());
        let process =
            Process { has_failed_reload: true, blocked_logs, storage_fault, late_probes: 5, ..Process::default() };
        answer(facts, 2).facts.as_mut().unwrap().process = process;
    });
}

#[test]
fn bad_disk_is_not_blamed_on_the_network() {
    check("disk_failing@s2", |facts| {
        server(facts, 1).troubles = trouble("peer_unreachable", "10.0.0.2:8300");
        server(facts, 2).troubles = trouble("disk_failing", "");
    });
}

#[test]
fn neither_of_two_clusters_is_called_foreign() {
    check("several_leaders", |facts| {
        server(facts, 1).peers.truncate(1);
        server(facts, 2).leads = true;
    });
}

#[test]
fn a_moved_server_counts_although_gossip_has_its_old_address() {
    let report = check("server_replaced@s3", |facts| {
        let moved = &mut facts.servers[2];
        moved.moved_to = Some(std::mem::replace(&mut moved.address, "10.0.0.33:8300".into()));
        moved.gossip = Gossip::Failed;
    });

    assert_eq!(report.findings[0].cause, "gossip has the address 10.0.0.33:8300, but it answers at 10.0.0.3:8300");
}

#[test]
fn a_waiting_client_agent_does_not_take_a_stand_in_for_its_cluster() {
    check("awaiting_history@c1 server_unreachable@s3 server_down@s2", |facts| {
        facts.client.as_mut().unwrap().process.server_refusal = "an empty server leads alone".into();
        server(facts, 1).peers.truncate(1);
        stop(facts, 2, Gossip::Failed);
        stop(facts, 3, Gossip::Alive);
    });
}

#[test]
fn a_dead_server_does_not_say_how_many_voters_are_expected() {
    check("server_unreachable@s2 server_unreachable@s3", |facts| {
        server(facts, 1).peers.truncate(1);
        facts.servers[0].expected_servers = 1;
        (2..=3).for_each(|n| stop(facts, n, Gossip::Alive));
    });
}

#[test]
fn a_server_at_the_address_of_a_dead_one_is_not_blamed_for_it() {
    check("server_down@s3", |facts| {
        stop(facts, 3, Gossip::Failed);
        facts.servers[2].address = "10.0.0.1:8300".into();
        server(facts, 1).troubles = trouble("peer_unreachable", "10.0.0.1:8300");
    });
}

#[test]
fn a_rebuilt_server_counts_although_gossip_has_its_old_id() {
    let outdated = |server: &Server, gossip| {
        let mut old = Server { id: format!("old-{}", server.id), gossip, ..server.clone() };
        if let Contact::Answered(answer) = &mut old.contact {
            answer.id = Some(server.id.clone());
        }
        old
    };

    check("server_replaced@s1 server_replaced@s2 server_replaced@s3", |facts| {
        facts.servers = facts.servers.iter().map(|server| outdated(server, Gossip::Alive)).collect();
    });
    check("awaiting_history@c1 server_down@s1 server_down@s2 server_down@s3", |facts| {
        facts.servers = facts.servers.iter().map(|server| outdated(server, Gossip::Alive)).collect();
        facts.client.as_mut().unwrap().process.server_refusal = "they have another gossip key".into();
    });
    check("server_down@s3 server_down@10.0.0.3:8300", |facts| {
        facts.servers[2] = outdated(&facts.servers[2], Gossip::Failed);
    });
    check("server_down@old", |facts| {
        facts.servers.insert(0, Server { name: "old".into(), ..outdated(&facts.servers[2], Gossip::Alive) });
    });
}

#[test]
fn the_old_name_of_a_renamed_server_is_no_finding() {
    for gossip in [Gossip::Failed, Gossip::Left] {
        check("", |facts| facts.servers.insert(0, Server { name: "old".into(), gossip, ..facts.servers[0].clone() }));
    }
    check("", |facts| {
        let removed = |gossip| Server { id: "removed".into(), gossip, ..Server::default() };
        facts.servers.extend([Gossip::Failed, Gossip::Left].map(removed));
    });
}

#[test]
fn two_histories_come_first_and_replace_other_advice() {
    let rivals = [trouble("histories_differ", "10.0.0.1:8300"), trouble("histories_differ", "10.0.0.2:8300")].concat();
    let both_lead = check("histories_differ@s3 several_leaders", |facts| {
        server(facts, 3).leads = true;
        server(facts, 3).troubles.clone_from(&rivals);
    });
    let none_leads = check("histories_differ@s3 no_leader", |facts| {
        depose(facts);
        server(facts, 3).troubles.clone_from(&rivals);
    });

    for report in [both_lead, none_leads] {
        assert_eq!(report.findings[0].severity, Status::Critical);
        assert!(report.findings[1].remedy.starts_with("Deal with histories_differ first"));
    }
}

/// `s1` and `s2` have one history, and `s3` has another. Each is given as its voters, leader, own writes and agents.
fn advice(first: (usize, bool, bool, usize), second: (usize, bool, bool, usize)) -> crate::Finding {
    let mut facts = healthy();
    let of_servers = [("aaaa", first), ("aaaa", first), ("bbbb", second)];
    facts.agents_by_history = of_servers.map(|(id, (.., agents))| (id.to_owned(), agents)).into();

    for (n, (id, (voters, has_leader, has_own_writes, _))) in (1..).zip(of_servers) {
        let history = History { id: id.into(), server: format!("10.0.0.{n}:8300"), voters, has_leader, has_own_writes };
        server(&mut facts, n).histories = vec![history];
        server(&mut facts, n).troubles = trouble("histories_differ", "10.0.0.9:8300");
    }

    let mut findings = examine(&facts).findings;
    assert_eq!(findings.len(), 1, "{findings:?}");
    findings.remove(0)
}

#[test]
fn two_histories_get_one_table_and_one_command() {
    let finding = advice((3, false, true, 0), (1, true, true, 4));

    let table = "there are 2 histories:
  History           Leader  Agents  Own writes  Voters  Servers
  bbbb              yes     4       yes         1       s3
  aaaa              no      0       yes         3       s1, s2";
    assert_eq!(finding.cause, table);
    assert!(finding.remedy.contains("on s1, s2:\n  curule operator raft discard-history -follow=10.0.0.3:8300\n"));
}

#[test]
fn histories_with_one_id_get_no_table_that_calls_them_one() {
    let mut facts = healthy();
    let history = History { id: "a".into(), server: String::new(), voters: 3, has_leader: true, has_own_writes: true };
    server(&mut facts, 1).histories = vec![history.clone(), history];
    server(&mut facts, 1).troubles = trouble("histories_differ", "10.0.0.9:8300");

    assert!(!examine(&facts).findings[0].remedy.contains("No write is lost"));
}

#[test]
fn the_command_keeps_the_history_that_serves() {
    for (first, second, kept) in [
        ((3, true, true, 0), (1, true, false, 1), "To keep bbbb"),
        ((3, false, false, 9), (1, true, true, 0), "To keep aaaa"),
        ((5, false, true, 9), (1, true, false, 0), "To keep bbbb"),
        ((3, true, false, 0), (1, true, true, 0), "To keep bbbb"),
        ((5, false, true, 0), (2, false, false, 0), "No history has a majority"),
    ] {
        assert!(advice(first, second).remedy.starts_with(kept), "{first:?} {second:?}");
    }
}
