//! Tells the servers through gossip that this agent cannot bring the catalog up to date, and answers the leader's
//! questions. On the leader, it asks them.
//!
//! Not here: what the messages mean (`cluster::features::unsynced`).

use std::time::Duration;

use bytes::Bytes;
use cluster::Features;
use cluster::features::unsynced::{Message, OwnInstances};
use futures_util::future::join_all;
use gossip::serf::consul;
use gossip::serf::member::{Member, MemberStatus};
use local::owner::Input;
use rand::seq::IteratorRandom as _;
use state::Level;
use state::health::unsynced;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Agent;
use crate::pool::DirectPacket;
use crate::registrations::outputs;

/// A shorter lag is usual while the agent moves to another server.
const LAG_MIN: Duration = Duration::from_secs(3);
const NOTICE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// In an outage all agents send notices. A server then gets at most 500 in a second.
const NOTICE_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(2);
/// After a lag, this many further notices make the leader learn of its end.
const LAST_NOTICES: u32 = 3;
/// Packets that arrive within this time are handled together.
const BATCH_PAUSE: Duration = Duration::from_millis(20);
const BATCH_MAX: usize = 1024;
const WRITES_MAX: usize = 256;
/// How often the leader asks the nodes that have added checks, and how many of them each time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
const REVIEWED_MAX: usize = 64;
/// How often it looks for added checks that an earlier leader or a restore has left.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until the agent stops.
pub(crate) async fn run(agent: Agent) {
    let Some(packets) = agent.take_unsynced_packets() else { return };
    let written = Notify::new();

    tokio::select! {
        () = send_notices(&agent) => {}
        () = handle_packets(&agent, packets, &written) => {}
        () = review_added_checks(&agent, &written), if agent.cluster().server().is_some() => {}
        () = agent.stopped() => {}
    }
}

async fn send_notices(agent: &Agent) {
    let mut lag = agent.shared.sync_lag.subscribe();
    let notice = Message::Notice(agent.settings().node_name.clone()).encode();

    while lag.wait_for(|lag| *lag >= LAG_MIN).await.is_ok() {
        let mut left = LAST_NOTICES;
        while left > 0 {
            left = if *lag.borrow() >= LAG_MIN { LAST_NOTICES } else { left - 1 };

            let members = agent.lan_view().unwrap_or_default();
            let servers = members.iter().filter(|member| is_server(member));
            let notices = servers.map(|server| DirectPacket::new(server.name.clone(), notice.clone()));
            agent.send_insistently(notices.collect()).await;
            sleep(NOTICE_INTERVAL_PER_MEMBER.mul_f64(members.len() as f64).max(NOTICE_INTERVAL_MIN)).await;
        }
    }
}

async fn handle_packets(agent: &Agent, mut packets: mpsc::Receiver<Bytes>, written: &Notify) {
    let mut batch = Vec::new();
    let mut writes = JoinSet::new();

    while packets.recv_many(&mut batch, BATCH_MAX).await > 0 {
        while writes.try_join_next().is_some() {}
        let members = agent.lan_view().unwrap_or_default();
        let leader = agent.cluster().features().filter(|features| features.server.is_leader());
        let mut own = None;
        let mut replies = Vec::new();

        for message in batch.drain(..).filter_map(|packet| Message::decode(&packet)) {
            match (message, leader) {
                (Message::Notice(node), Some(leader)) => replies.extend(questions(leader, &members, &node)),
                (Message::Question(server, question), _) if find(&members, &server).is_some_and(is_server) => {
                    let own = own.get_or_insert_with(|| OwnInstances::of(&agent.local()));
                    let answer = own.answer(&question, agent.shared.sync_lag.borrow().as_secs());
                    replies.push(DirectPacket::new(server, Message::Answer(answer).encode()));
                }
                (Message::Answer(answer), Some(leader)) => {
                    if let Some(write) = leader.unsynced.take_answer(&answer).filter(|_| writes.len() < WRITES_MAX) {
                        writes.spawn(write);
                        written.notify_one();
                    }
                }
                (Message::WriteOutputs(asker, number), _) if writes.len() < WRITES_MAX => {
                    writes.spawn(outputs::write_for(agent.clone(), asker, number));
                }
                (Message::WroteOutputs(number), _) => drop(agent.shared.output_receipts.send(number)),
                _ => {}
            }
        }

        // Without the fence, a withdrawn write could still undo the newer one.
        let has_fence = || agent.cluster().versions().all_have_fence(&agent.settings().datacenter);
        if own.is_some() && *agent.shared.sync_lag.borrow() >= LAG_MIN && has_fence() {
            agent.tell_owner(Input::Reported).await;
        }

        agent.send_insistently(replies).await;
        sleep(BATCH_PAUSE).await;
    }
}

/// An agent that is in sync again sends no notices, but its added checks must still go.
async fn review_added_checks(agent: &Agent, written: &Notify) {
    loop {
        sleep(REVIEW_INTERVAL).await;

        let mut packets = Vec::new();
        if let Some(leader) = agent.cluster().features().filter(|features| features.server.is_leader()) {
            let members = agent.lan_view().unwrap_or_default();
            let nodes = unsynced::nodes(&leader.server.state()).into_iter().sample(&mut rand::rng(), REVIEWED_MAX);
            packets.extend(nodes.iter().flat_map(|node| questions(leader, &members, node)));

            // An agent that has gone back to an older release cannot say that its instance has recovered.
            let older = members.iter().filter(|member| member.status == MemberStatus::Alive && !takes_part(member));
            for member in older.filter(|member| nodes.contains(&member.name)) {
                let questions = leader.unsynced.question_agent(&member.name, member.tag("id"));
                join_all(questions.iter().filter_map(|question| leader.unsynced.take_answer(&question.withdrawal())))
                    .await;
            }
        }

        if packets.is_empty() {
            let _ = timeout(SEARCH_INTERVAL, written.notified()).await;
        } else {
            agent.send_insistently(packets).await;
        }
    }
}

fn questions(leader: &Features, members: &[Member], node: &str) -> Vec<DirectPacket> {
    let Some(member) = find(members, node) else { return Vec::new() };
    let needs_tcp = leader.unsynced.is_silent(&member.name);
    let packet = |question| {
        let payload = Message::Question(leader.server.config().node_name.clone(), question).encode();
        DirectPacket { to: member.name.clone(), payload, needs_tcp }
    };

    leader.unsynced.question_agent(&member.name, member.tag("id")).into_iter().map(packet).collect()
}

fn find<'a>(members: &'a [Member], name: &str) -> Option<&'a Member> {
    members.iter().find(|member| member.name.eq_ignore_ascii_case(name) && takes_part(member))
}

fn is_server(member: &Member) -> bool {
    consul::server(member).is_some() && takes_part(member)
}

/// Consul would log each of these packets.
fn takes_part(member: &Member) -> bool {
    has_level(member, Level::CHECKS)
}

/// Whether this member is alive, and supports this level.
pub(crate) fn has_level(member: &Member, needed: Level) -> bool {
    let level = member.tag(consul::CURULE_LEVEL_TAG).parse().map(Level);
    member.status == MemberStatus::Alive && level.is_ok_and(|level| level >= needed)
}
