//! A member is written `name:cluster:side`. Servers have capital names, and `!` marks a failed member.

use std::time::Duration;

use super::merge::{check_list, check_rumour, to_reconnect};
use super::{CLUSTER_TAG, Identity, SIDE_TAG, Side, has_moved, is_same_voter, outranks};
use crate::serf::consul::{AgentTags, PoolKind, ServerTags, server_tags};
use crate::serf::member::{Member, MemberStatus, Tags};

pub(crate) fn member(text: &str) -> Member {
    let mut parts = text.trim_start_matches('!').split(':');
    let name = parts.next().unwrap();
    let role = if name.starts_with(char::is_uppercase) { "consul" } else { "node" };
    let tags = [CLUSTER_TAG, SIDE_TAG].into_iter().zip(parts).chain([("role", role)]);

    Member {
        name: name.to_owned(),
        address: ([10, 0, 0, name.as_bytes()[0]], 8301).into(),
        tags: tags.map(|(tag, value)| (tag.to_owned(), value.to_owned())).collect(),
        status: if text.starts_with('!') { MemberStatus::Failed } else { MemberStatus::Alive },
        versions: [1, 5, 2, 2, 5, 4],
    }
}

pub(super) fn pool(text: &str) -> Vec<Member> {
    text.split_whitespace().map(member).collect()
}

#[test]
fn only_live_servers_keep_two_pools_apart() {
    for (one, other, merges) in [
        ("A:1 a:1", "B:2 b:2", false),
        ("A:1 !B:1", "B:2", false),
        ("A:1 B:1", "B:2 C:2", false),
        ("A:1", "B:1", true),
        ("A:1", "B b", true),
        ("A:1", "b:2", true),
        ("!A:1 a:1", "B:2", true),
        ("A:1 B:1 a:1", "A:2 B:2 C:2", true),
        ("A:1 B:1 a:1", "A:2", true),
    ] {
        for (ours, theirs) in [(one, other), (other, one)] {
            let left_out = check_list(None, pool(ours).iter(), &pool(theirs)).ok().map(|names| names.len());
            assert_eq!(left_out, merges.then_some(0), "{ours} takes {theirs}");
        }
    }
}

#[test]
fn a_list_of_two_clusters_is_taken_in_part() {
    let left_out = |own| {
        let names = check_list(own, pool("A:1 C:1").iter(), &pool("A:1 B:2 C:2 a:1 b:2 c:3 d"));
        names.unwrap().into_iter().collect::<String>()
    };
    assert_eq!(left_out(Some(1)), "Bb");
    assert_eq!(left_out(Some(2)), "");
}

#[test]
fn a_packet_adds_no_member_of_another_cluster() {
    for (ours, told, is_taken) in [
        ("A:1", "B:2", false),
        ("A:1", "b:2", false),
        ("A:1 !B:1", "B:2", false),
        ("A:1 B:1", "B:2", true),
        ("A:1", "b:1", true),
        ("A:1", "B", true),
        ("!A:1 a:1", "B:2", true),
    ] {
        let members = pool(ours);
        let known = members.iter().find(|known| told.starts_with(&known.name));
        assert_eq!(check_rumour(None, members.iter(), known, &member(told)).is_ok(), is_taken, "{ours} hears {told}");
    }
}

fn longest_tags(datacenter_length: usize) -> Tags {
    let extra =
        [("curule", "10.10.10+0a1b2c3d"), ("curule_level", "10"), ("curule_reuse", "1"), ("curule_reports", "1")];
    let agent = AgentTags {
        datacenter: "d".repeat(datacenter_length),
        segment: String::new(),
        node_id: "i".repeat(36),
        protocol: 2,
        build: "2.10.10:0a1b2c3d".to_owned(),
        extra: extra.map(|(tag, value)| (tag.to_owned(), value.to_owned())).into(),
    };
    let server = ServerTags {
        rpc_port: u16::MAX,
        wan_serf_port: Some(u16::MAX),
        grpc_port: Some(u16::MAX),
        grpc_tls_port: Some(u16::MAX),
        raft_protocol: 3,
        bootstrap: true,
        bootstrap_expect: 11,
        read_replica: true,
        use_tls: true,
        acls_enabled: true,
    };
    server_tags(&agent, &server, PoolKind::Lan)
}

#[test]
fn the_tags_fit_or_are_left_out() {
    let mut tags = longest_tags(63);
    for side in [Side::Of(u64::MAX), Side::Out, Side::Unknown] {
        let identity = Identity { cluster: Some(7), side };
        assert!(identity.write(&mut tags));
        assert_eq!(Identity::read(&tags), identity);
    }

    let mut tags = longest_tags(150);
    assert!(!Identity { cluster: Some(7), side: Side::Of(1) }.write(&mut tags));
    assert_eq!(tags, longest_tags(150));
}

#[test]
fn retry_join_decides_between_a_server_and_its_copy() {
    let original = member("A:1:5");
    let copy = Member { address: member("z").address, ..member("A:1:6") };
    let wins = |claimant, holder, seeds: &[_]| outranks(claimant, holder, Side::Of(6), seeds, [].iter());

    assert!(wins(&original, &copy, &[original.address]) && !wins(&copy, &original, &[original.address]));
    assert!(!wins(&original, &copy, &[]));
}

#[test]
fn a_name_follows_a_move_of_the_voters_and_is_not_taken_back() {
    let original = member("A:1:5");
    let moved = Member { address: member("z").address, ..member("A:1:ffff") };

    assert!(is_same_voter(&original, &moved) && !is_same_voter(&moved, &original));
    assert!(!outranks(&original, &moved, Side::Of(5), &[original.address], [].iter()));
}

#[test]
fn a_voter_returns_to_an_earlier_id_only_once_all_servers_have_failed() {
    let returns = |members: &str| has_moved(&member("A:1:ffff"), &member("A:1:5"), pool(members).iter(), &|_| false);
    assert_eq!(["!A:1:ffff B:1:ffff", "!A:1:ffff !B:1:ffff c"].map(returns), [false, true]);
}

#[test]
fn a_voter_of_the_own_history_takes_the_name_of_the_server_that_it_has_replaced() {
    let mut replaced = member("A:1");
    replaced.tags.insert("id".to_owned(), "old".to_owned());

    assert_eq!([5, 6].map(|own| outranks(&member("A:1:6"), &replaced, Side::Of(own), &[], [].iter())), [false, true]);
}

#[test]
fn an_agent_tries_its_former_servers_once_a_stand_in_has_failed() {
    for (failed, tried) in [("!A:1 !S:2", "A"), ("!A:1 !R:2 !S:2", "S")] {
        let failed = pool(failed);
        let failures = failed.iter().zip((0..).map(Duration::from_mins));

        assert_eq!(to_reconnect(Duration::from_mins(3), &failed[0], failed.iter(), failures).name, tried);
    }
}
