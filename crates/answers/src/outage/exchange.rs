//! The messages with which agents tell each other about their checks. Pure: time is an argument, packets are results.
//!
//! An agent asks the hosts of the instances that its clients look up, and names the version of the report that it has.
//! A host sends its report whenever that version is not its own, until the asker confirms it by asking again.
//!
//! Invariants: a host sends its report only to agents that have asked for it. An agent sends [`PACKETS_PER_SECOND`] at
//! most, plus one short burst after a pause. If a packet is lost, repeated or late, the report only arrives later.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use wire::msgpack;

use super::report::Report;

pub const PACKETS_PER_SECOND: u32 = 1000;
const PACKET_TIME: Duration = Duration::from_micros(1_000_000 / PACKETS_PER_SECOND as u64);
/// After a pause, the packets of this much time may be sent at once.
const BURST: Duration = Duration::from_millis(100);
/// While nothing changes, an agent sends and receives about this many questions in a second.
const ASKS_PER_SECOND: u32 = 25;
const INTERVAL_MIN_S: u32 = 2;
const INTERVAL_MAX_S: u32 = 600;
/// A host forgets an asker after this many intervals without a question.
const LEASE_INTERVALS: u32 = 3;
/// The first pause before an unanswered packet is repeated. It doubles each time.
const RETRY: Duration = Duration::from_millis(400);
const RETRIES_MAX: u32 = 5;
const ASKERS_MAX: usize = 1 << 15;
const NAME_BYTES_MAX: usize = 255;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Message {
    #[serde(rename = "F")]
    from: String,
    /// In a question: the seconds until the next one. In a report: the least that the host accepts.
    #[serde(rename = "I")]
    interval_s: u32,
    /// In a question: the version of the report that the asker has, or zero.
    #[serde(rename = "V")]
    version: u32,
    #[serde(rename = "R", skip_serializing_if = "Option::is_none")]
    report: Option<Report>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Question,
    Report,
}

/// The other end of one subscription.
#[derive(Debug, Default)]
struct Partner {
    /// The version of the report that the asker has.
    version: u32,
    /// The interval that the other end has named.
    interval_s: u32,
    /// For an asker: its last question.
    heard_at: Duration,
    /// The packets since it has last answered.
    unanswered: u32,
    due: Option<Duration>,
}

impl Partner {
    fn has_lapsed(&self, now: Duration) -> bool {
        now > self.heard_at + Duration::from_secs((LEASE_INTERVALS * self.interval_s).into())
    }
}

/// One agent's side of all subscriptions.
#[derive(Debug, Default)]
pub struct Exchange {
    name: String,
    own: Report,
    own_version: u32,
    /// The hosts that get questions, and the askers that get reports.
    partners: [BTreeMap<String, Partner>; 2],
    queue: BTreeSet<(Duration, Kind, String)>,
    /// The packets sent so far have used the time up to here.
    busy_until: Duration,
    swept_at: Duration,
}

fn interval_for(partners: usize) -> u32 {
    (u32::try_from(partners).unwrap_or(u32::MAX) / ASKS_PER_SECOND).clamp(INTERVAL_MIN_S, INTERVAL_MAX_S)
}

impl Exchange {
    #[must_use]
    pub fn new(name: &str) -> Self {
        Exchange { name: name.to_owned(), own_version: Report::default().version(), ..Exchange::default() }
    }

    /// Whether it neither asks nor is asked.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.partners.iter().all(BTreeMap::is_empty)
    }

    pub fn set_report(&mut self, now: Duration, report: Report) {
        if report != self.own {
            (self.own_version, self.own) = (report.version(), report);
            for name in Vec::from_iter(self.partners[Kind::Report as usize].keys().cloned()) {
                self.send_soon(now, Kind::Report, &name);
            }
        }
    }

    /// Sets the agents to ask.
    pub fn set_hosts(&mut self, now: Duration, hosts: &BTreeSet<String>) {
        let known = &self.partners[Kind::Question as usize];
        let gone: Vec<String> = known.keys().filter(|name| !hosts.contains(*name)).cloned().collect();
        let new: Vec<&String> = hosts.iter().filter(|name| !known.contains_key(*name)).collect();
        for name in gone {
            self.remove(Kind::Question, &name);
        }
        for name in new {
            self.partners[Kind::Question as usize].insert(name.clone(), Partner::default());
            self.send_soon(now, Kind::Question, name);
        }
    }

    /// Takes a packet in. Returns a host and its report, if the packet has one.
    pub fn receive(&mut self, now: Duration, packet: &[u8]) -> Option<(String, Report)> {
        let Message { from, interval_s, version, report } = msgpack::from_slice(packet).ok()?;
        let interval_s = interval_s.clamp(INTERVAL_MIN_S, INTERVAL_MAX_S);
        if let Some(report) = report {
            let host = self.partners[Kind::Question as usize].get_mut(&from)?;
            (host.version, host.interval_s) = (report.version(), interval_s);
            self.send_soon(now, Kind::Question, &from);
            return Some((from, report));
        }
        let askers = &mut self.partners[Kind::Report as usize];
        if from.len() > NAME_BYTES_MAX || askers.len() >= ASKERS_MAX && !askers.contains_key(&from) {
            return None;
        }
        let asks_too_often = 2 * interval_s < interval_for(askers.len());
        let asker = askers.entry(from.clone()).or_default();
        (asker.version, asker.interval_s, asker.heard_at) = (version, interval_s, now);
        if version != self.own_version || asks_too_often {
            self.send_soon(now, Kind::Report, &from);
        } else {
            self.schedule(Kind::Report, &from, None);
        }
        None
    }

    /// The packets to send now, each with the name of its receiver. Call it about every 50 ms unless it is idle.
    pub fn poll(&mut self, now: Duration) -> Vec<(String, Bytes)> {
        self.forget_silent_askers(now);
        self.busy_until = self.busy_until.max(now.saturating_sub(BURST));
        let mut packets = Vec::new();
        while self.busy_until <= now
            && let Some((_, kind, name)) = self.queue.first().filter(|(due, ..)| *due <= now).cloned()
        {
            self.busy_until += PACKET_TIME;
            let (message, pause) = self.next_message(kind, &name);
            self.schedule(kind, &name, pause.map(|pause| now + pause));
            packets.push((name, msgpack::to_vec(&message).expect("a message is small").into()));
        }
        packets
    }

    /// Also returns the pause before the next one.
    fn next_message(&mut self, kind: Kind, name: &str) -> (Message, Option<Duration>) {
        let (from, interval_s) = (self.name.clone(), interval_for(self.partners[kind as usize].len()));
        let partner = self.partners[kind as usize].get_mut(name).expect("only partners are queued");
        let retry = (partner.unanswered < RETRIES_MAX).then(|| RETRY * (1 << partner.unanswered));
        partner.unanswered = partner.unanswered.saturating_add(1);
        match kind {
            Kind::Report => (Message { from, interval_s, version: 0, report: Some(self.own.clone()) }, retry),
            Kind::Question => {
                let interval_s = interval_s.max(partner.interval_s);
                let interval = Duration::from_secs(interval_s.into());
                let pause = retry.filter(|_| partner.version == 0).map_or(interval, |retry| retry.min(interval));
                (Message { from, interval_s, version: partner.version, report: None }, Some(pause))
            }
        }
    }

    fn forget_silent_askers(&mut self, now: Duration) {
        if now >= self.swept_at + Duration::from_secs(INTERVAL_MIN_S.into()) {
            self.swept_at = now;
            let silent = self.partners[Kind::Report as usize].iter().filter(|(_, asker)| asker.has_lapsed(now));
            for name in Vec::from_iter(silent.map(|(name, _)| name.clone())) {
                self.remove(Kind::Report, &name);
            }
        }
    }

    /// If a packet for this partner is already due, it keeps its place in the queue. So each partner gets its packet
    /// even if the report changes again and again.
    fn send_soon(&mut self, now: Duration, kind: Kind, name: &str) {
        let Some(partner) = self.partners[kind as usize].get_mut(name) else { return };
        partner.unanswered = 0;
        let due = partner.due.map_or(now, |due| due.min(now));
        self.schedule(kind, name, Some(due));
    }

    fn schedule(&mut self, kind: Kind, name: &str, due: Option<Duration>) {
        let Some(partner) = self.partners[kind as usize].get_mut(name) else { return };
        if let Some(before) = std::mem::replace(&mut partner.due, due) {
            self.queue.remove(&(before, kind, name.to_owned()));
        }
        self.queue.extend(due.map(|due| (due, kind, name.to_owned())));
    }

    fn remove(&mut self, kind: Kind, name: &str) {
        self.schedule(kind, name, None);
        self.partners[kind as usize].remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outage::report::Health;

    fn report(health: Health) -> Report {
        Report::new(Health::Passing, [(&state::catalog::NodeService::default(), health)])
    }

    fn asker(name: &str) -> Exchange {
        let mut asker = Exchange::new(name);
        asker.set_hosts(Duration::ZERO, &["host".to_owned()].into());
        asker
    }

    /// Runs both for these milliseconds. Returns the reports that arrive.
    fn run(asker: &mut Exchange, host: &mut Exchange, times: std::ops::Range<u64>, is_lost: bool) -> Vec<Report> {
        let mut reports = Vec::new();
        for now in times.step_by(50).map(Duration::from_millis) {
            for (_, question) in asker.poll(now) {
                host.receive(now, &question);
            }
            let arriving = host.poll(now).into_iter().filter(|_| !is_lost);
            reports.extend(arriving.filter_map(|(_, packet)| asker.receive(now, &packet)).map(|(_, report)| report));
        }
        reports
    }

    #[test]
    fn a_report_is_sent_once_for_each_change_and_again_if_it_is_lost() {
        let (mut asker, mut host) = (asker("asker"), Exchange::new("host"));
        host.set_report(Duration::ZERO, report(Health::Passing));
        assert_eq!(run(&mut asker, &mut host, 0..9000, false), [report(Health::Passing)]);
        host.set_report(Duration::from_secs(9), report(Health::Critical));
        assert_eq!(run(&mut asker, &mut host, 9000..9100, true), []);
        assert_eq!(run(&mut asker, &mut host, 9100..9500, false), [report(Health::Critical)]);
    }

    #[test]
    fn a_restarted_host_is_asked_again_and_forgets_an_asker_that_has_stopped() {
        let (mut asker, mut host) = (asker("asker"), Exchange::new("host"));
        run(&mut asker, &mut host, 0..1000, false);
        host = Exchange::new("host");
        host.set_report(Duration::ZERO, report(Health::Critical));
        assert_eq!(run(&mut asker, &mut host, 1000..3000, false), [report(Health::Critical)]);
        asker.set_hosts(Duration::from_secs(3), &BTreeSet::new());
        run(&mut asker, &mut host, 3000..12_000, false);
        assert!(asker.is_idle() && host.is_idle());
    }

    #[test]
    fn a_host_with_many_askers_keeps_to_its_rate() {
        let mut host = Exchange::new("host");
        for at in 0..5000 {
            host.receive(Duration::ZERO, &asker(&at.to_string()).poll(Duration::ZERO)[0].1);
        }
        let sent: usize = (0..=20).map(|step| host.poll(Duration::from_millis(50 * step)).len()).sum();
        assert_eq!(sent, PACKETS_PER_SECOND as usize + 1);
    }

    #[test]
    fn a_report_that_was_not_asked_for_and_garbage_are_ignored() {
        let (mut stranger, mut other) = (Exchange::new("stranger"), asker("asker"));
        stranger.receive(Duration::ZERO, &other.poll(Duration::ZERO)[0].1);
        stranger.set_report(Duration::ZERO, report(Health::Critical));
        assert_eq!(other.receive(Duration::ZERO, &stranger.poll(Duration::ZERO)[0].1), None);
        assert_eq!(other.receive(Duration::ZERO, b"\xc1"), None);
    }
}
