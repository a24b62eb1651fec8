//! A server is written `name:cluster:history`, and `!` marks a failed one. The agent has used `=A` before its start, and
//! only gossip has told of `?A`.

use std::net::SocketAddr;
use std::time::Duration;

use super::{Candidate, ELECTION_MAX, OUTAGE_MAX, Pin, Reply, STARTING, Selector, Source};

fn address(name: &str) -> SocketAddr {
    ([10, 0, 0, name.as_bytes()[0]], 8300).into()
}

fn candidate(text: &str) -> Candidate {
    let mut parts = text.trim_start_matches(['!', '=', '?']).split(':');
    let name = parts.next().unwrap();
    let mut number = || parts.next()?.parse().ok();

    Candidate {
        name: name.to_owned(),
        address: address(name),
        is_live: !text.starts_with('!'),
        cluster: number(),
        history: number(),
        source: match text.as_bytes()[0] {
            b'=' => Source::LastUsed,
            b'?' => Source::Gossip,
            _ => Source::Configuration,
        },
    }
}

#[derive(Default)]
struct Agent {
    selector: Selector,
    now: Duration,
}

impl Agent {
    fn restarted(self) -> Agent {
        Agent { selector: Selector::new(self.pin(), self.now), now: self.now }
    }

    fn pin(&self) -> Pin {
        self.selector.selection().pin
    }

    /// The servers that it uses after this time.
    fn after(&mut self, time: Duration) -> String {
        self.now += time;
        self.selector.select(self.now);
        self.selector.selection().servers.iter().map(|server| &*server.name).collect()
    }

    fn sees(&mut self, pool: &str) -> String {
        self.selector.follow(pool.split_whitespace().map(candidate).collect());
        self.after(Duration::ZERO)
    }

    /// The servers of other histories answer too.
    fn hears(&mut self, server: &str, reply: Reply) -> String {
        self.selector.doubtful_rivals().into_iter().for_each(|(_, history)| self.selector.note_rival(history));
        self.selector.take_reply(address(server), reply, self.now);
        self.after(Duration::ZERO)
    }
}

/// An agent without memory sees these pools in turn, and uses these servers.
#[track_caller]
fn follows(steps: &[(&str, &str)]) -> Agent {
    let mut agent = Agent::default();
    for (pool, expected) in steps {
        assert_eq!(agent.sees(pool), *expected, "{pool}");
    }
    agent
}

fn leads() -> Reply {
    Reply::Pong { leader: Some(address("A")) }
}

#[test]
fn an_agent_stays_with_its_history_while_a_live_server_has_it() {
    let both = "A:1:5 B:1:6 C:1:6";
    follows(&[("A:1:5", "A"), (both, "A"), ("", ""), ("D", "D"), (both, "A"), ("!A:1:5 B:1:6", "B"), (both, "BC")]);
    follows(&[("A:1:5 B:1:5", "AB"), ("A:1:6 B:1:5", "B"), ("A:1:6", "A")]);
}

#[test]
fn an_agent_stays_with_a_sole_voter_that_gets_a_second_one() {
    for (pool, used) in [("A:1:5 B:1:6 C:1:6", "A"), ("A:1:5 B:1:4", "B"), ("!A:1:5 B:1:6", "B"), ("A:2:5 B:1:6", "B")]
    {
        follows(&[("A:1:4", "A"), (pool, used)]);
    }
}

#[test]
fn an_agent_without_a_history_takes_the_largest() {
    follows(&[("A:1:5 B:1:5 C:1:6 !D:1:6 !E:1:6", "AB")]);
    follows(&[("A:1:5 B::6", "A")]);
    follows(&[("D:1:4", "D"), ("A:1:5 B:2:6 C:2:6", "A")]);
}

#[test]
fn servers_without_a_history_are_used_unless_there_are_two() {
    follows(&[("A B:1", "AB"), ("A B:1 D:1:5 E:2", "ABD"), ("A B:1 C:1:6 D:1:5", "D")]);
}

#[test]
fn an_agent_takes_the_id_of_rebuilt_servers() {
    let pin = |cluster, history| Pin { cluster: Some(cluster), history: Some(history), voters: 1, has_rival: false };

    assert_eq!(follows(&[("A:1:5", "A"), ("!A:1:5", "")]).pin(), pin(1, 5));
    assert_eq!(follows(&[("A:1:5", "A"), ("A:2:6", "A")]).pin(), pin(2, 6));
}

#[test]
fn a_restarted_agent_returns_to_its_history_if_it_has_heard_of_the_other_first() {
    for (later, used) in [(Duration::ZERO, "A"), (2 * STARTING, "B")] {
        let mut agent = follows(&[("A:1:5", "A")]).restarted();
        assert_eq!(agent.sees("B:1:6"), "B");

        agent.after(later);
        assert_eq!(agent.sees("A:1:5 B:1:6"), used);
    }
}

#[test]
fn an_agent_leaves_stopped_servers_before_gossip_gives_them_up() {
    let mut agent = follows(&[("A:1:5 B:1:5", "AB"), ("A:1:5 B:1:5 C:1:6", "AB")]);

    assert_eq!(agent.hears("A", Reply::PingRefused), "AB");
    assert_eq!(agent.hears("B", Reply::PingTimedOut), "AB");
    assert_eq!(agent.hears("B", Reply::Port { is_open: false }), "C");
    assert_eq!(agent.after(OUTAGE_MAX), "C");
}

#[test]
fn an_agent_waits_for_a_history_that_has_served_beside_another() {
    let waiting = || {
        let mut agent = follows(&[("A:1:5 B:1:5", "AB"), ("A:1:5 B:1:5 C:1:6", "AB")]);
        agent.hears("A", leads());
        assert_eq!(agent.sees("!A:1:5 !B:1:5 C:1:6"), "");
        assert_eq!(agent.after(OUTAGE_MAX / 2), "");
        agent
    };

    assert_eq!(waiting().sees("A:1:5 !B:1:5 C:1:6"), "A");
    assert_eq!(waiting().after(OUTAGE_MAX), "C");
    assert_eq!(waiting().sees("!B:1:5 C:1:6"), "C", "the operator has removed a server");

    let mut ordered = waiting();
    ordered.selector.obey_join(ordered.now);
    assert_eq!(ordered.after(Duration::ZERO), "C");
}

#[test]
fn a_starting_agent_does_not_take_a_copy_or_a_rival_for_its_history() {
    for (has_rival, pool, used) in [
        (false, "?B:1:6", ""),
        (false, "B:1:6", "B"),
        (false, "?B:2:6", "B"),
        (true, "B:1:6", ""),
        (true, "=A:1:6 B:1:6", "AB"),
        (true, "?A:1:5 B:1:6", "A"),
    ] {
        let mut agent = follows(&[("A:1:5", "A"), ("A:1:5 B:1:6", "A")]);
        agent.hears("A", if has_rival { leads() } else { Reply::PingTimedOut });

        let mut agent = agent.restarted();
        assert_eq!(agent.sees(pool), used, "{has_rival} {pool}");
        assert_eq!(agent.after(OUTAGE_MAX / 2), used);
        assert_ne!(agent.after(OUTAGE_MAX), "");
    }
}

#[test]
fn a_join_wins_unless_the_own_history_has_a_leader() {
    for (reply, used) in [(Reply::Pong { leader: None }, "B"), (leads(), "A")] {
        let mut agent = follows(&[("A:1:5", "A"), ("A:1:5 B:1:6", "A")]);
        agent.selector.obey_join(agent.now);

        assert_eq!(agent.hears("A", reply), "A");
        assert_eq!(agent.after(ELECTION_MAX), used);
    }
}

#[test]
fn a_join_before_gossip_gives_up_the_own_servers_ends_the_wait_for_them() {
    for pause in [Duration::ZERO, ELECTION_MAX] {
        let mut agent = follows(&[("A:1:5", "A"), ("A:1:5 B:1:6", "A")]);
        agent.hears("A", leads());
        agent.selector.obey_join(agent.now);
        assert_eq!(agent.after(Duration::ZERO), "A");

        agent.sees("!A:1:5 B:1:6");
        assert_eq!(agent.after(pause), "B");
    }
}

#[test]
fn a_join_before_gossip_gives_up_the_own_servers_admits_an_empty_one() {
    for (reply, used) in [(Reply::PingTimedOut, "C"), (leads(), "AB")] {
        let mut agent = follows(&[("A:1:5 B:1:5", "AB"), ("A:1:5 B:1:5 C::6", "AB")]);
        agent.selector.obey_join(agent.now);
        assert_eq!(agent.after(Duration::ZERO), "AB");

        agent.hears("A", reply);
        assert_eq!(agent.after(ELECTION_MAX), used);
    }
}

#[test]
fn a_server_of_another_history_at_an_old_address_counts_as_stopped() {
    // Names with the same first letter have one address.
    let mut agent = follows(&[("A:1:5 B:1:5", "AB"), ("A:1:5 B:1:5 Anew:2:6", "AB")]);
    let stranger = Reply::Stranger { expected: 5 };

    assert_eq!(agent.hears("A", stranger), "AB");
    assert_eq!(agent.hears("B", Reply::PingRefused), "Anew");
    assert_eq!(agent.hears("A", stranger), "Anew", "a late reply is about the old history");
}

#[test]
fn a_history_that_only_gossip_lists_is_no_reason_to_wait() {
    let mut agent = follows(&[("A:2:6", "A"), ("A:2:6 B:1:5", "A")]);
    assert_eq!(agent.selector.doubtful_rivals(), [(address("B"), 5)]);

    agent.selector.note_rival(6);
    agent.selector.take_reply(address("A"), leads(), agent.now);
    assert_eq!(agent.sees("!A:2:6 B:1:5"), "B");
}

#[test]
fn only_an_agent_of_a_single_server_calls_a_blank_one() {
    let expected = |pool, used| follows(&[(pool, used), ("D", "D")]).selector.selection().expected_history();

    assert_eq!(expected("A:1:5", "A"), None);
    assert_eq!(expected("A:1:5 B:1:5", "AB"), Some(5), "it may become an empty stand-in");
}

#[test]
fn an_agent_that_has_had_several_servers_waits_before_it_uses_an_empty_one() {
    let waiting = || {
        let mut agent = follows(&[("A:1:5 B:1:5 C:1:5", "ABC"), ("A:1:5 !B:1:5 !C:1:5", "A")]).restarted();
        assert_eq!(agent.sees("A::6"), "");
        agent
    };

    assert_eq!(waiting().sees("A::6 B:1:5"), "B");
    assert_eq!(waiting().sees("A:2:6"), "A", "a client has written to it");
    assert_eq!(waiting().after(OUTAGE_MAX), "A");

    let mut ordered = waiting();
    ordered.selector.obey_join(ordered.now);
    assert_eq!(ordered.after(Duration::ZERO), "A");

    follows(&[("A:1:5", "A"), ("A::6", "A")]);
}

#[test]
fn it_takes_the_id_of_a_move_once_a_minority_has_the_old_one() {
    let mut agent = Agent::default();
    assert_eq!(agent.sees("A:1:5 B:1:5 C:1:5"), "ABC");

    assert_eq!(agent.sees("A:1:5000 B:1:5 C:1:5"), "ABC");
    assert_eq!(agent.sees("A:1:5000 B:1:5000 C:1:5"), "AB");
    assert_eq!(agent.sees("A:1:9000 !B:1:5000 C:1:5000"), "A");
}

#[test]
fn a_moved_server_with_a_new_name_is_used_unless_its_original_serves() {
    let mut agent = Agent::default();
    agent.sees("A:1:5");
    assert_eq!(agent.sees("A:1:5 B:1:5000"), "AB");

    assert_eq!(agent.hears("B", Reply::Pong { leader: Some(address("B")) }), "AB");
    assert_eq!(agent.hears("A", Reply::Pong { leader: Some(address("A")) }), "A");
}

#[test]
fn it_takes_the_id_of_a_move_once_only_moved_servers_name_a_leader() {
    // Gossip lists the old addresses of B and C as long as it only suspects them.
    let pool = "A:1:5000 B:1:5 C:1:5";
    let divided = || follows(&[("A:1:5 B:1:5 C:1:5", "ABC"), (pool, "ABC")]);
    let leaderless = Reply::Pong { leader: None };

    for reply in [Reply::PingRefused, Reply::Port { is_open: false }, Reply::Port { is_open: true }, leaderless] {
        let mut agent = divided();
        assert_eq!(agent.hears("A", leads()), "ABC");
        assert_eq!(agent.hears("A", Reply::Forward { has_answer: true }), "ABC");
        assert_eq!(agent.hears("B", reply), "ABC");
        assert_eq!(agent.hears("C", reply), "A");
        assert_eq!(agent.hears("B", leads()), "A", "the originals have returned");
    }

    let mut rolled_back = divided();
    for (server, reply) in [("A", Reply::PingRefused), ("B", leaderless), ("C", leaderless)] {
        assert_eq!(rolled_back.hears(server, reply), "ABC");
    }
    assert_eq!(rolled_back.hears("B", leads()), "BC");
}
