//! Servers whose logs have parted: after `peers.json`, a start from an old image, or a second bootstrap.
//!
//! Each server knows the `lineage` of its log. The `gate` drops the messages of other histories, whose servers are its
//! *rivals*. Rivals exchange a `hello` twice a second, and each applies the `rule`. A server that gives up its history is
//! then repaired like one that has lost its data.
//!
//! Invariants: giving up a history changes no file until the other history begins the repair. If that history falls
//! silent before, or the server restarts, the server is back in its own. If a managed cluster has left it out, and it
//! had nothing to lose, it no longer votes there.
//!
//! Not here: the ID of a recovered cluster (`recovery.rs`), and the files that are set aside (`disk`).

mod gate;
mod hello;
mod identity;
mod lineage;
mod memory;
#[cfg(test)]
mod model;
mod rule;
mod writes;

use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use self::hello::{Account, Hello};
pub use self::hello::{History, HistoryNote};
pub use self::identity::{Identity, Side};
pub use self::lineage::Lineage;
use self::lineage::Tip;
pub(crate) use self::lineage::epoch_of;
use self::memory::Abstention;
pub(crate) use self::memory::Memory;
pub(crate) use self::rule::Reliance;
use self::rule::{Decision, Footing, Meeting, Reason};
use crate::leader::{Admission, Member, Status};
use crate::repair::Loss;
use crate::{Configuration, Error, Moment, PEERS_MAX, Peer, RaftMessage, Replica, StoreError, number_of};

const HELLO_INTERVAL_NS: i64 = 500_000_000;
/// A server acts only on an account that is newer than this.
const CURRENT_NS: i64 = 2_000_000_000;
/// A silent server is forgotten after this time.
const FORGOTTEN_NS: i64 = 15_000_000_000;
/// A server that stays out for a rival's writes waits this long for it. Client agents wait as long.
const REBOOT_NS: i64 = 300_000_000_000;
/// See [`crate::Settings::asks_first`]. It is time for a join and a few hellos. Rounds begin once the log is replayed.
const ASKING_ROUNDS: u8 = 6;
/// The same for a sole voter that only remembers client agents, unless they know another server.
const ASKING_AGENTS_ROUNDS: u8 = 2;
/// For this long, an empty server that has bootstrapped expects the cluster that it was told to join.
const EXPECTING_NS: i64 = 600_000_000_000;
/// A server counts as gone from a history after this many election timeouts.
const SILENT_ELECTIONS: i64 = 3;
const CONTACTS_MAX: usize = 2 * PEERS_MAX;
const OLDER_RIVAL: &str = ". The other runs a release without discard-history: to give up its history, stop it and \
                           move `raft` out of its data directory";

/// What this server knows about the histories of others.
#[derive(Debug, Default)]
pub(crate) struct Histories {
    contacts: BTreeMap<u64, Contact>,
    next_round: Moment,
    /// The last round had a server to greet.
    has_company: bool,
    /// A sole voter does not lead until this many rounds have passed.
    asks_for: Option<u8>,
    rounds: u8,
    expects_until: Option<Moment>,
    /// This server has led or had a leader since it started.
    has_served: bool,
    stays_out: bool,
    /// A server of this history has told that the operator has removed this one.
    is_dismissed: bool,
    departure: Option<Departure>,
    /// The last epoch of the lineage on the disk.
    saved_epoch: u64,
    /// The last result of `stored_lineage`, and the position of the log that it is for.
    stored: Option<([u64; 3], Lineage)>,
}

/// A server that has sent a message.
#[derive(Debug, Default)]
struct Contact {
    peer: Peer,
    heard_at: Moment,
    /// When it last spoke as a server of this history.
    present_at: Option<Moment>,
    /// `None` if it runs an older release.
    tip: Option<Tip>,
    /// It has sent another entry for this committed index.
    conflict: Option<u64>,
    /// Its last message did not pass the gate.
    is_refused: bool,
    rival: Option<Rival>,
}

#[derive(Debug)]
struct Rival {
    account: Account,
    told_at: Moment,
    has_served: bool,
    /// This server stays out for it, because it has served and has its own writes.
    is_awaited: bool,
    /// Both histories, for the operator. Empty until the next round.
    description: String,
}

/// Why a hello is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Question,
    Answer,
    Stop,
}

/// This server has given up its history, and still has its files.
#[derive(Debug)]
pub(crate) struct Departure {
    began: Moment,
    /// Describes the files, if they may have writes of clients that the new history lacks.
    discarded: Option<String>,
    /// The history of the files, if the other one adds this server only after an invitation.
    left_out: Option<Configuration>,
}

impl Contact {
    fn note_rival(&mut self, account: Account, now: Moment) {
        let known = self.rival.take();
        let has_served = account.hello.serves || known.as_ref().is_some_and(|known| known.has_served);
        let is_awaited = known.as_ref().is_some_and(|known| known.is_awaited);
        let description = known.map(|known| known.description).unwrap_or_default();
        self.rival = Some(Rival { account, told_at: now, has_served, is_awaited, description });
    }
}

/// Whether this server has left, or a server with another ID has its address.
fn is_gone_for_good(peer: &Peer, members: &[Member]) -> bool {
    members.iter().any(|member| {
        let has_address = || member.server.as_ref().is_some_and(|it| it.address.to_string() == peer.address);
        if member.id.eq_ignore_ascii_case(&peer.id) {
            member.status == Status::Left
        } else {
            member.status == Status::Alive && has_address()
        }
    })
}

impl Histories {
    pub(crate) fn new(asks_first: bool, now: Moment) -> Self {
        Histories {
            asks_for: asks_first.then_some(ASKING_ROUNDS),
            expects_until: asks_first.then(|| now.after_ns(EXPECTING_NS)),
            ..Histories::default()
        }
    }

    /// `None` if the table is full.
    fn contact(&mut self, number: u64, now: Moment) -> Option<&mut Contact> {
        if self.contacts.len() >= CONTACTS_MAX && !self.contacts.contains_key(&number) {
            return None;
        }
        let contact = self.contacts.entry(number).or_default();
        contact.heard_at = now;
        Some(contact)
    }

    fn rivals(&self) -> impl Iterator<Item = (&Peer, &Rival)> {
        self.contacts.values().filter_map(|contact| Some((&contact.peer, contact.rival.as_ref()?)))
    }

    pub(crate) fn is_rival(&self, number: u64) -> bool {
        self.contacts.get(&number).is_some_and(|contact| contact.rival.is_some())
    }

    /// Whether this server knows the other's history: as a rival's, or as its own.
    fn has_met(&self, number: u64) -> bool {
        self.contacts.get(&number).is_some_and(|contact| contact.rival.is_some() || !contact.is_refused)
    }

    pub(crate) fn departure(&self) -> Option<&Departure> {
        self.departure.as_ref()
    }

    /// What to note beside the files, if they must be kept for the operator.
    pub(crate) fn discarded(&self) -> Option<&str> {
        self.departure.as_ref()?.discarded.as_deref()
    }

    /// Call it when the old files are set aside.
    pub(crate) fn copy_began(&mut self) {
        self.departure = None;
        self.stored = None;
    }

    /// A server that has just started must know of other histories before its first election.
    pub(crate) fn hurry(&mut self) {
        if !self.has_served && self.asks_for.is_none() {
            self.next_round = Moment::default();
        }
    }

    pub(crate) fn deadline(&self) -> Option<Moment> {
        (self.has_company || self.asks_for.is_some()).then_some(self.next_round)
    }
}

impl Replica {
    /// The servers of other histories, each with a description of both histories.
    #[must_use]
    pub fn rivals(&self) -> Vec<(Peer, String)> {
        let described = self.histories.rivals().filter(|(_, rival)| !rival.description.is_empty());
        described.map(|(peer, rival)| (peer.clone(), rival.description.clone())).collect()
    }

    /// The own history and those of the rivals. Empty if there is no other.
    pub fn histories(&mut self, now: Moment) -> Vec<History> {
        let described = self.histories.rivals().filter(|(_, rival)| !rival.description.is_empty());
        let others: Vec<_> = described.map(|(_, rival)| rival.account.clone()).collect();
        if others.is_empty() {
            return Vec::new();
        }

        let own = self.account(true, now);
        let rivals = others.iter().map(|other| other.summary([&own].into_iter()));
        [own.summary(others.iter())].into_iter().chain(rivals).collect()
    }

    /// The configuration of this server's files, with the lineage of all their entries.
    pub fn stored_history(&mut self) -> Configuration {
        let unused = self.histories.departure().and_then(|departure| departure.left_out.clone());
        unused.unwrap_or_else(|| Configuration { lineage: self.stored_lineage(), ..self.configuration().clone() })
    }

    /// The operator's order to give up this history, for that of the server with this RPC address.
    pub fn discard_history(&mut self, follow: &str, now: Moment) -> Result<(), Error> {
        if self.histories.departure.is_some() {
            let text =
                "this server has given up its history already, and waits for a leader. A restart takes that back";
            return Err(Error::NoChange(text.to_owned()));
        }
        if let Some(error) = self.outage() {
            return Err(error.clone());
        }

        let Some(other) = self.other_history_at(follow).cloned() else {
            let known: Vec<_> = self.histories.rivals().map(|(peer, _)| peer.address.as_str()).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(Error::NoChange(format!(
                "{follow:?} is not a server with another history than this one. It knows of these: {known}"
            )));
        };
        let own = self.account(true, now);
        self.meet(&own, &other, true, now).map(drop)
    }

    /// Without gossip, this server meets only the leader of another history. The operator may name any of its members,
    /// unless a member here has that ID or address.
    fn other_history_at(&self, address: &str) -> Option<&Account> {
        let own = &self.configuration().peers;
        let is_own = |number| own.contains_key(number) || own.values().any(|peer| peer.address == address);
        let is_named = |(number, peer): (_, &Peer)| peer.address == address && !is_own(number);

        let met = self.histories.rivals().filter(|(peer, _)| peer.address == address);
        let listing =
            self.histories.rivals().filter(|(_, rival)| rival.account.configuration.peers.iter().any(is_named));
        met.chain(listing).next().map(|(_, rival)| &rival.account)
    }

    /// Compat: a server before 0.9.2 answers no hello, but says which cluster it is in. An empty server that has
    /// bootstrapped beside it joins that one.
    pub fn meet_older_server(&mut self, peer: Peer, cluster: u64, now: Moment) -> Result<(), Error> {
        if !self.is_provisional() || self.outage.is_some() || cluster == self.configuration().cluster {
            return Ok(());
        }
        let number = number_of(&peer.id);
        let address = peer.address.clone();
        if let Some(contact) = self.histories.contact(number, now) {
            contact.peer = peer;
        }

        // Its entries are not known, so it may have writes.
        let hello = Hello { serves: true, lacks_data: true, ..Hello::default() };
        let configuration = Configuration { cluster, ..Configuration::default() };
        let other = Account { number, address, configuration, hello };
        let own = self.account(true, now);
        self.meet(&own, &other, false, now).map(drop)
    }

    /// Call it at the start. The files of a sole voter may be an old image, and its agents would know of newer servers.
    pub(crate) fn ask_known_agents(&mut self) {
        if self.is_alone() && state::usage::has_several_agents(&self.state) {
            self.histories.asks_for.get_or_insert(ASKING_AGENTS_ROUNDS);
        }
    }

    fn count_asking_round(&mut self) {
        let Some(planned) = self.histories.asks_for else { return };
        let has_company = self.gossiping_servers().any(|(number, _)| number != self.me);
        let needed = if has_company { ASKING_ROUNDS } else { planned };

        self.histories.asks_for = (self.histories.rounds < needed).then_some(needed);
        self.histories.rounds += 1;
    }

    /// Whether this server must not stand for election now.
    pub(crate) fn holds_back(&self) -> bool {
        let own = self.configuration();
        let is_asking = self.histories.asks_for.is_some() && own.is_sole_voter(self.me);
        self.histories.stays_out || self.awaits_rival() || is_asking || self.abstains()
    }

    /// Whether this cluster may only stand in for one whose servers start later. Agents alone do not make it real.
    fn is_provisional(&self) -> bool {
        let own = self.configuration();
        self.histories.expects_until.is_some() && own.lineage.written == 0 && own.is_sole_voter(self.me)
    }

    /// Greets other servers and applies the rule, if a round is due.
    pub(crate) fn compare_histories(&mut self, now: Moment) -> Result<(), Error> {
        self.histories.has_served |= self.leads || self.heard.is_some();
        if now < self.histories.next_round {
            return Ok(());
        }
        self.histories.next_round = now.after_ns(HELLO_INTERVAL_NS);
        self.count_asking_round();
        self.histories.expects_until.take_if(|until| *until <= now);

        if self.configuration().lineage.tip().1 != self.histories.saved_epoch {
            self.save_lineage();
        }
        self.forget_silent_servers(now);
        self.return_if_deserted(now)?;
        self.face_rivals(now)?;
        self.remember_awaited(now);
        self.end_abstention_if_due(now);
        self.greet(now);
        Ok(())
    }

    /// A full disk is no error, because a lineage may have gaps. The next turn deals with other errors.
    pub(crate) fn save_lineage(&mut self) {
        let view = self.node.mut_store();
        match view.store.set_configuration(view.configuration.encode()) {
            Ok(()) | Err(StoreError::Full(_)) => self.histories.saved_epoch = view.configuration.lineage.tip().1,
            Err(error) => drop(view.fail(error)),
        }
    }

    fn forget_silent_servers(&mut self, now: Moment) {
        // A sole voter would begin to lead as soon as it is cut off.
        let keeps_rivals = self.histories.stays_out && self.configuration().is_sole_voter(self.me);
        let patience = FORGOTTEN_NS.max(self.silence_ns());

        self.histories.contacts.retain(|_, contact| {
            let may_reboot = |rival: &Rival| rival.is_awaited && !is_gone_for_good(&contact.peer, &self.members);
            let is_overdue =
                |rival: &Rival| now.since_ns(rival.told_at) > if may_reboot(rival) { REBOOT_NS } else { patience };

            if contact.rival.take_if(|rival| !keeps_rivals && is_overdue(rival)).is_some() {
                contact.conflict = None;
            }
            contact.rival.is_some() || now.since_ns(contact.heard_at) <= patience
        });
    }

    fn silence_ns(&self) -> i64 {
        SILENT_ELECTIONS * self.settings.timing.election_ns()
    }

    /// The servers that have spoken in this history within that time.
    fn present(&self, within_ns: i64, now: Moment) -> Vec<u64> {
        let is_present = |contact: &Contact| contact.present_at.is_some_and(|at| now.since_ns(at) < within_ns);
        self.histories.contacts.iter().filter(|(_, contact)| is_present(contact)).map(|(number, _)| *number).collect()
    }

    /// Whether that voter is present, and the others that are present have no majority without it.
    pub(crate) fn needs_for_majority(&self, number: u64, within_ns: i64, now: Moment) -> bool {
        let own = self.configuration();
        let mut voters = self.present(within_ns, now);
        voters.push(self.me);
        voters.retain(|voter| own.votes(*voter));

        voters.contains(&number) && voters.len() - 1 <= own.voters() / 2
    }

    /// Takes the own files into use again, if the history that this server waits for has fallen silent.
    fn return_if_deserted(&mut self, now: Moment) -> Result<(), Error> {
        let has_waited = self.histories.departure.as_ref().is_some_and(|own| now.since_ns(own.began) > FORGOTTEN_NS);
        if !has_waited || !self.present(FORGOTTEN_NS, now).is_empty() {
            return Ok(());
        }
        let store = self.withdraw_store();
        self.histories = Histories::new(true, now);
        self.started = now;
        self.load(store, now)
    }

    fn face_rivals(&mut self, now: Moment) -> Result<(), Error> {
        if self.histories.rivals().next().is_none() || self.configuration().peers.is_empty() {
            self.histories.stays_out = false;
            return Ok(());
        }
        let own = self.account(true, now);
        self.remember_strays(&own);

        let keeps_out = |(_, rival): (_, &Rival)| rule::stays_out(&own, &rival.account, rival.has_served);
        let stays_out = !self.histories.has_served && self.histories.rivals().any(keeps_out);
        self.histories.stays_out = stays_out;
        self.abstain_before_giving_way(&own);

        let effect = if stays_out { ". This server stays out of elections" } else { "" };
        for contact in self.histories.contacts.values_mut() {
            let Some(rival) = &mut contact.rival else { continue };
            rival.is_awaited = stays_out && rival.has_served && own.lacks_writes_of(&rival.account);
            let caveat = if contact.tip.is_none() { OLDER_RIVAL } else { "" };

            // A first question lacks the stored entries. The answer to this round's hello has them.
            if rival.account.hello.stored.is_some() || !rival.account.hello.asks {
                rival.description = own.contrast(&rival.account) + effect + caveat;
            }
        }

        let current = self.histories.rivals().filter(|(_, rival)| now.since_ns(rival.told_at) < CURRENT_NS);
        let mut others: Vec<Account> = current.map(|(_, rival)| rival.account.clone()).collect();
        others
            .sort_by_key(|other| (other.hello.followers.len(), other.log().written, other.log().through, other.number));
        for other in others.iter().rev() {
            if self.histories.departure.is_some() || self.meet(&own, other, false, now)? != Decision::StayApart {
                break;
            }
        }
        Ok(())
    }

    /// Applies the rule, and carries out its decision.
    fn meet(&mut self, own: &Account, other: &Account, is_ordered: bool, now: Moment) -> Result<Decision, Error> {
        let has_waited = now.since_ns(self.heard.unwrap_or(self.started)) >= self.silence_ns();
        let footing = match self.node.raft.state {
            StateRole::Leader => Footing::Leads,
            _ if has_waited || own.configuration.is_sole_voter(self.me) => Footing::Leaderless,
            _ => Footing::Follows,
        };
        let present = self.present(self.silence_ns(), now);

        let decision = rule::decide(Meeting { own, other, footing, present: &present, is_ordered });
        match decision {
            Decision::StayApart => {}
            Decision::JoinRecovery => self.join_recovery(&other.configuration, now)?,
            Decision::GiveUp(reason) => self.depart(own, other, reason, now)?,
        }
        Ok(decision)
    }

    fn join_recovery(&mut self, recovered: &Configuration, now: Moment) -> Result<(), Error> {
        let index = recovered.index.max(self.node.store().applied.index);
        self.histories.contacts.clear();
        match self.adopt_configuration(Configuration { index, ..recovered.clone() }, now) {
            // The turn begins an outage.
            Err(Error::Full(_) | Error::Failing(_)) => Ok(()),
            adopted => adopted,
        }
    }

    /// Whether this server has given up its history, and has not begun to copy the other one.
    #[must_use]
    pub fn is_departing(&self) -> bool {
        self.histories.departure.is_some()
    }

    /// Stops raft, and waits for a repair by the other history.
    fn depart(&mut self, own: &Account, other: &Account, reason: Reason, now: Moment) -> Result<(), Error> {
        let cause = format!("this server follows the history of {}, because {}", other.address, reason.text());
        let discarded = own.has_writes_beyond(other).then(|| format!("{cause}. At that time, {}", own.contrast(other)));

        let left_out = other.leaves_out(self.me).then(|| self.stored_history());
        if left_out.is_some() && reason == Reason::NothingIsLost {
            self.set_abstention(Abstention::left_out_by(other));
        }

        let store = self.withdraw_store();
        let departure = Some(Departure { began: now, discarded, left_out });
        self.histories = Histories { departure, ..Histories::default() };
        self.await_repair(store, other.configuration.clone(), Loss::Proven(cause), now)?;

        if let Some(repair) = &mut self.repair {
            repair.reliance = Reliance::of(own, reason);
        }
        Ok(())
    }

    fn account(&mut self, is_for_rival: bool, now: Moment) -> Account {
        let peers = self.configuration().peers.keys().copied();
        let followers = peers.filter(|number| self.leads && (*number == self.me || self.answers(*number))).collect();
        let hello = Hello {
            asks: false,
            serves: self.leads || self.has_leader(now),
            followers,
            lacks_data: self.awaits_repair() || self.configuration().peers.is_empty(),
            defers: self.histories.stays_out && self.histories.rivals().any(|(_, rival)| rival.has_served),
            is_stopping: false,
            last_term: self.node.raft.raft_log.last_term(),
            stored: is_for_rival.then(|| self.stored_lineage()),
        };

        let mut configuration = self.configuration().clone();
        configuration.memory.abstention = Abstention::None;
        configuration.memory.awaited.clear();
        Account { number: self.me, address: self.settings.address.clone(), configuration, hello }
    }

    fn has_leader(&self, now: Moment) -> bool {
        self.heard.is_some_and(|heard| now.since_ns(heard) < self.settings.timing.election_ns())
    }

    /// Sends a hello to each server that may have another history. A follower searches only once it has met one.
    fn greet(&mut self, now: Moment) {
        let doubtful = self.histories.contacts.iter().filter(|(_, known)| known.is_refused || known.rival.is_some());
        let mut servers: BTreeMap<u64, Peer> = doubtful.map(|(number, known)| (*number, known.peer.clone())).collect();

        if self.leads || !self.has_leader(now) || !servers.is_empty() {
            let present = self.present(self.settings.timing.election_ns(), now);
            servers.extend(self.gossiping_servers().filter(|(number, _)| !present.contains(number)));
        }
        if self.histories.departure.is_some() {
            servers.extend(self.configuration().peers.clone());
        }
        servers.retain(|number, _| *number != self.me && !self.configuration().peers.is_empty());

        self.histories.has_company = !servers.is_empty();
        for (number, peer) in servers {
            let parcel = self.hello(number, Purpose::Question, now);
            self.post(number, peer, parcel, None);
        }
    }

    /// Tells the other servers that this one was told to stop. If it does not return soon, it loses its vote.
    pub fn announce_stop(&mut self, now: Moment) {
        let mut others = self.configuration().peers.clone();
        others.remove(&self.me);

        for (number, peer) in others {
            let parcel = self.hello(number, Purpose::Stop, now);
            self.post(number, peer, parcel, None);
        }
    }

    fn gossiping_servers(&self) -> impl Iterator<Item = (u64, Peer)> {
        self.members.iter().filter(|member| member.status == Status::Alive).filter_map(|member| {
            let server = member.server.as_ref()?;
            let peer = Peer { id: member.id.clone(), address: server.address.to_string(), voter: false };
            let runs_consul = matches!(server.admission, Admission::Consul | Admission::FormerConsul);
            (!runs_consul).then(|| (number_of(&member.id), peer))
        })
    }

    fn answer_hello(&mut self, question: &RaftMessage, now: Moment) {
        let number = question.message.from;
        let mut parcel = self.hello(number, Purpose::Answer, now);
        if parcel.cluster == 0 {
            parcel.cluster = question.cluster;
        }
        let peer = self.histories.contacts.get(&number).map(|contact| contact.peer.clone()).unwrap_or_default();
        self.post(number, peer, parcel, None);
    }

    fn hello(&mut self, to: u64, purpose: Purpose, now: Moment) -> RaftMessage {
        let Account { configuration, hello, .. } = self.account(self.histories.is_rival(to), now);
        let hello = Hello { asks: purpose == Purpose::Question, is_stopping: purpose == Purpose::Stop, ..hello };
        let note = HistoryNote(configuration.lineage.tip(), Some(Box::new(hello)));

        // Compat: older servers know no other types of messages. They ignore this one.
        let mut message = Message { to, from: self.me, term: 1, ..Message::default() };
        message.set_msg_type(MessageType::MsgRequestPreVoteResponse);
        RaftMessage { cluster: configuration.cluster, message, configuration: Some(configuration), history: Some(note) }
    }
}
