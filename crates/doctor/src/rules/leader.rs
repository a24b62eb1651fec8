//! What only the leader knows: followers, the feature level, backups, other datacenters, peerings and gateways.

use super::agent::check_certificate;
use super::span;
use wire::time::GoTime;

use crate::facts::{
    Backup, Facts, Follower, Gateways, Gossip, Members, Peering, RefusedJoin, Replication, StalledGroup,
    UnattendedChecks, UnsyncedAgents,
};
use crate::kinds::{
    AGENTS_NOT_SYNCED, BACKUP_FAILED, BACKUP_OVERDUE, BACKUPS_NOT_CONFIGURED, BACKUPS_NOT_PRUNED, CLIENTS_OFF,
    DATACENTER_UNREACHABLE, EXTERNAL_CHECKS_NOT_RUN, EXTERNAL_CHECKS_YIELDED, FEATURE_LEVEL_HELD, GATEWAYS_DOWN,
    GROUP_CANNOT_GROW, INVITATION_ENDING, JOINS_REFUSED, MIRROR_BEHIND, PEERING_FAILING, PEERING_TERMINATED,
    RENEWAL_OVERDUE, REPLICATION_BEHIND, SERVER_BEHIND, STATE_DIVERGED,
};
use crate::{LastBackup, Report};

/// A copy without an error may be this many seconds behind. It is as long as one of its queries can block.
const LAG_MAX: u64 = 60;

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let found =
        facts.servers.iter().find_map(|server| Some((server.agent_facts()?.now, server.facts()?.leader.as_ref()?)));
    let Some((now, leader)) = found else {
        let reason = match (facts.has_leader(), facts.is_migrating()) {
            (_, true) => "a live migration is under way",
            (true, false) => "the leader has not told them",
            (false, false) => "there is no leader",
        };
        return report.skip("", "the mesh's CA, backups, other datacenters, peerings and gateways", reason);
    };
    leader.followers.iter().for_each(|follower| check_follower(follower, facts, report));
    check_level(leader.level, facts, report);
    leader.certificates.iter().for_each(|certificate| check_certificate("", certificate, now, report));
    leader.backups.iter().for_each(|backup| check_backup(backup, report));
    check_backup_settings(facts, report);
    leader.replications.iter().for_each(|replication| check_replication(replication, report));
    for datacenter in leader.datacenters.iter().filter(|datacenter| !datacenter.error.is_empty()) {
        report.add(&DATACENTER_UNREACHABLE, "", format!("{}: {}", datacenter.name, datacenter.error));
    }
    leader.peerings.iter().for_each(|peering| check_peering(peering, report));
    check_gateways(&leader.gateways, report);
    if let UnattendedChecks { count: count @ 1.., example, .. } = &leader.unattended_checks {
        let example = example.as_ref().map(|check| format!(", such as {check}")).unwrap_or_default();
        report.add(&EXTERNAL_CHECKS_NOT_RUN, "", format!("checks that no agent runs: {count}{example}"));
    }
    if let Some(service) = &leader.unattended_checks.left_to {
        report.add(&EXTERNAL_CHECKS_YIELDED, "", format!("the service {service:?} has a healthy instance"));
    }
    if let UnsyncedAgents { count: count @ 1.., names } = &leader.unsynced_agents {
        let names = if names.is_empty() { String::new() } else { format!(", such as {}", names.join(", ")) };
        report.add(&AGENTS_NOT_SYNCED, "", format!("agents whose calls fail or are refused: {count}{names}"));
    }
    check_members(&leader.members, report);
}

fn check_members(members: &Members, report: &mut Report) {
    let Members { overdue, overdue_names, ending_groups, lasting_clients, running_clients, .. } = members;
    if *lasting_clients > 0 && *running_clients == 0 {
        report.add(&CLIENTS_OFF, "", format!("client agents that are members, but off: {lasting_clients}"));
    }
    if *overdue > 0 {
        let names =
            if overdue_names.is_empty() { String::new() } else { format!(", such as {}", overdue_names.join(", ")) };
        report.add(&RENEWAL_OVERDUE, "", format!("members past three quarters of the lifetime: {overdue}{names}"));
    }
    for (group, end) in ending_groups {
        report.add(&INVITATION_ENDING, "", format!("no host can join {group:?} after {}", GoTime::from_unix(*end, 0)));
    }
    for StalledGroup { group, invitation, is_used_up } in &members.stalled_groups {
        let obstacle = if *is_used_up { "is used up" } else { "names no server that is left" };
        report.add(&GROUP_CANNOT_GROW, "", format!("the invitation {invitation} of the group {group:?} {obstacle}"));
    }
    if let Some(last) = members.refused_joins.first() {
        let count = members.refused_joins.len();
        report.add(&JOINS_REFUSED, "", format!("refused hosts: {count}. The last one{}", describe_refusal(last)));
    }
}

fn describe_refusal(RefusedJoin { node, invitation, group, reason }: &RefusedJoin) -> String {
    let parts =
        [(" is called ", node), (", with the invitation ", invitation), (" of the group ", group), (": ", reason)];
    parts.iter().filter(|(_, value)| !value.is_empty()).flat_map(|(words, value)| [*words, value.as_str()]).collect()
}

fn check_follower(follower: &Follower, facts: &Facts, report: &mut Report) {
    let Some(server) = facts.server(&follower.id) else { return };
    if !follower.differences.is_empty() {
        report.add(&STATE_DIVERGED, &server.name, format!("these tables differ: {}", follower.differences.join(", ")));
    }
    if follower.is_unhealthy && !report.explains_lag_of(&server.name) {
        let cause = format!("autopilot counts it as unhealthy; its log is {} entries behind", follower.entries_behind);
        report.add(&SERVER_BEHIND, &server.name, cause);
    }
}

fn check_level(level: u64, facts: &Facts, report: &mut Report) {
    let servers = || facts.servers.iter().filter(|server| server.gossip != Gossip::Left);
    let supported = servers().map(|server| server.level).min().unwrap_or(0);
    // A server that is away holds the level back too, and has its own finding.
    if level < supported && !servers().any(|server| report.explains_lag_of(&server.name)) {
        report.add(&FEATURE_LEVEL_HELD, "", format!("the cluster is at level {level}, and could be at {supported}"));
    }
}

fn check_backup(backup: &Backup, report: &mut Report) {
    let Backup { target, interval_seconds, name, age_seconds, error, prune_error } = backup;
    let name = Some(name.clone()).filter(|name| !name.is_empty());
    report.backups.push(LastBackup {
        target: target.clone(),
        age_seconds: name.is_some().then_some(*age_seconds),
        name,
    });
    if !prune_error.is_empty() {
        report.add(&BACKUPS_NOT_PRUNED, "", format!("{target}: {prune_error}"));
    }
    if !error.is_empty() {
        report.add(&BACKUP_FAILED, "", format!("{target}: {error}"));
    }
    if backup.is_overdue() {
        let (age, interval) = (span(*age_seconds), span(*interval_seconds));
        report.add(&BACKUP_OVERDUE, "", format!("{target} has had no backup for {age}; the interval is {interval}"));
    }
}

fn check_backup_settings(facts: &Facts, report: &mut Report) {
    let voters = facts.servers.iter().filter(|server| !server.is_read_replica);
    let known = voters.filter_map(|server| Some((&server.name, server.facts()?.has_backups?)));
    let Some((example, _)) = known.clone().find(|(_, has_backups)| *has_backups) else { return };
    for (name, _) in known.filter(|(_, has_backups)| !has_backups) {
        report.add(&BACKUPS_NOT_CONFIGURED, name, format!("it has no `backups` block, but {example} has one"));
    }
}

fn check_replication(Replication { name, source, is_mirror, lag_seconds, error }: &Replication, report: &mut Report) {
    let cause = match span(*lag_seconds) {
        lag if !error.is_empty() => format!("the copy of {name} from {source} is {lag} behind: {error}"),
        lag if *lag_seconds > LAG_MAX => format!("the copy of {name} from {source} is {lag} behind"),
        _ => return,
    };
    report.add(if *is_mirror { &MIRROR_BEHIND } else { &REPLICATION_BEHIND }, "", cause);
}

fn check_peering(peering: &Peering, report: &mut Report) {
    let name = peering.name.as_ref().map_or_else(|| "a peering".to_owned(), |name| format!("the peering {name:?}"));
    if peering.is_terminated {
        report.add(&PEERING_TERMINATED, "", format!("the other side has deleted {name}"));
    } else if peering.is_disconnected {
        report.add(&PEERING_FAILING, "", format!("{name} is not connected, so its imported services are not updated"));
    } else if peering.has_refusal {
        report.add(&PEERING_FAILING, "", format!("one side of {name} has refused the other's last update"));
    }
}

fn check_gateways(gateways: &Gateways, report: &mut Report) {
    let cause = if gateways.registered > 0 && gateways.healthy == 0 {
        format!("each of the {} registered mesh gateways has a critical check", gateways.registered)
    } else if gateways.carry_federation && gateways.for_servers == 0 {
        "other datacenters are reached through mesh gateways, but no healthy one exposes the servers".to_owned()
    } else if gateways.carry_peerings && gateways.healthy == 0 {
        "peers are reached through mesh gateways, but none is registered".to_owned()
    } else {
        return;
    };
    report.add(&GATEWAYS_DOWN, "", cause);
}
