//! When a server gives up its log: by an order, by the word of its own majority, or if nothing is lost. In all other
//! cases it stays apart. This file also says when it must not stand for election meanwhile.
//!
//! Invariants: a server gives up a client's write only if a majority of its own voters, without itself, has gone over to
//! the other history, or if the operator has ordered it on this server. The other history's configuration, term and length
//! prove nothing, because one stale server can produce any of them.

use super::hello::Account;
use crate::Configuration;

/// Whether a server has a leader in its own history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Footing {
    Leads,
    /// It has a leader, or has not waited long enough for one.
    Follows,
    Leaderless,
}

/// What a server knows when it meets a server of another history.
#[derive(Debug, Clone, Copy)]
pub(super) struct Meeting<'a> {
    pub own: &'a Account,
    pub other: &'a Account,
    pub footing: Footing,
    /// The servers that still answer in the own history. If the other history has one of them, that is a copy.
    pub present: &'a [u64],
    /// The operator has told this server to follow the other.
    pub is_ordered: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    StayApart,
    /// Keep the log, and take the other's configuration.
    JoinRecovery,
    GiveUp(Reason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// `discard-history`, or the same `peers.json` for both, so that one of their logs must do.
    Order,
    Majority,
    NothingIsLost,
}

impl Reason {
    pub(super) fn text(self) -> &'static str {
        match self {
            Reason::Order => "the operator has ordered it, with discard-history or peers.json",
            Reason::Majority => "a majority of its own voters has done so",
            Reason::NothingIsLost => "that loses no client's write",
        }
    }
}

/// A server that gives up its log because nothing is lost relies on the other server's log. So it must not help to
/// elect a third server that lacks those writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reliance {
    written: u64,
    last_term: u64,
}

impl Reliance {
    pub(super) fn of(own: &Account, reason: Reason) -> Self {
        match reason {
            Reason::NothingIsLost => Reliance { written: own.log().written, last_term: own.hello.last_term },
            Reason::Order | Reason::Majority => Reliance::default(),
        }
    }

    /// Whether a candidate whose log ends here may get the vote.
    pub(crate) fn admits(self, index: u64, term: u64) -> bool {
        index >= self.written || term > self.last_term
    }
}

pub(super) fn decide(meeting: Meeting<'_>) -> Decision {
    let Meeting { own, other, footing, present, is_ordered } = meeting;
    if is_ordered {
        return Decision::GiveUp(Reason::Order);
    }
    if footing == Footing::Follows || present.contains(&other.number) || other.has_copy_of(own) {
        return Decision::StayApart;
    }

    let voters = &own.configuration;
    let agrees = |number: &&u64| {
        // At another address, it may be a copy.
        let [ours, theirs] = [own, other].map(|of| of.configuration.peers.get(number).map(|peer| &peer.address));
        **number != own.number && voters.votes(**number) && !present.contains(number) && ours == theirs
    };
    let has_majority = other.hello.followers.iter().filter(agrees).count() > voters.voters() / 2;

    if own.is_related_to(other) && has_majority {
        Decision::GiveUp(Reason::Majority)
    } else if have_same_file(own, other) {
        if rank(own, other) < rank(other, own) { Decision::GiveUp(Reason::Order) } else { Decision::StayApart }
    } else if !own.has_writes_beyond(other) && gives_way(meeting) {
        Decision::GiveUp(Reason::NothingIsLost)
    } else if footing == Footing::Leaderless && is_needed_by_recovery(own, other) {
        Decision::JoinRecovery
    } else {
        Decision::StayApart
    }
}

/// Whether a server that has nothing to lose is the one to move. Two histories never both give way.
fn gives_way(Meeting { own, other, footing, .. }: Meeting<'_>) -> bool {
    let is_leaderless = footing == Footing::Leaderless;
    let is_outgrown = own.configuration.voters() < other.configuration.voters();

    if !own.is_related_to(other) {
        // An empty server has bootstrapped beside a cluster that exists.
        let exists = is_outgrown || own.lacks_writes_of(other);
        return own.configuration.voters() == 1 && exists && (other.hello.serves || is_leaderless);
    }
    if own.configuration.cluster == other.configuration.cluster && is_outgrown {
        // An image from before the cluster has grown.
        return other.hello.serves || is_leaderless || own.lacks_writes_of(other);
    }
    let are_alone = own.configuration.voters() == 1 && other.configuration.voters() == 1;
    if are_alone && own.configuration.is_sibling_of(&other.configuration) && other.hello.serves != is_leaderless {
        // Each was given a file that names only itself. Both lead, or neither does.
        return own.lacks_writes_of(other) || own.number < other.number;
    }
    if other.hello.serves {
        return is_leaderless || other.configuration.is_recovered_from(&own.configuration);
    }
    is_leaderless && is_named_by_recovery(own, other)
}

fn have_same_file(own: &Account, other: &Account) -> bool {
    own.is_related_to(other)
        && own.is_just_recovered()
        && other.is_just_recovered()
        && own.configuration.has_voters_of(&other.configuration)
}

/// Of two survivors, the higher one keeps its log. Terms can only be compared within one history.
fn rank(one: &Account, other: &Account) -> impl Ord {
    let is_one_history = one.configuration.cluster == other.configuration.cluster;
    let progress = if is_one_history { one.hello.last_term } else { one.log().written };
    (one.has_writes_beyond(other), one.configuration.votes(one.number), progress, one.log().through, one.number)
}

/// The other's `peers.json` names this server, which was not given the file.
fn is_named_by_recovery(own: &Account, other: &Account) -> bool {
    other.is_just_recovered()
        && other.configuration.votes(own.number)
        && other.configuration.is_recovered_from(&own.configuration)
}

/// Two voters elect no leader without each other, so the longer log of this one is safe. A third could outvote it.
fn is_needed_by_recovery(own: &Account, other: &Account) -> bool {
    is_named_by_recovery(own, other)
        && other.configuration.voters() == 2
        && !own.hello.lacks_data
        && own.log().common(other.log()) == other.log().through
}

/// Whether a server that has not served since its start must not stand for election, beside this one of another history.
pub(super) fn stays_out(own: &Account, other: &Account, other_has_served: bool) -> bool {
    if other.has_copy_of(own) {
        return false;
    }
    if (have_same_file(own, other) || is_named_by_recovery(own, other)) && !own.has_writes_beyond(other) {
        // This server is about to follow the other. It must not outvote its writes meanwhile.
        return own.lacks_writes_of(other);
    }

    // If the voters are the same, only one side can have a majority.
    let may_both_serve = own.is_related_to(other) && !own.configuration.has_voters_of(&other.configuration);
    let is_known_stray = own.configuration.memory.has_served_beside(other.configuration.cluster);
    may_both_serve && !is_known_stray && !other.hello.defers && (other_has_served || own.lacks_writes_of(other))
}

/// Whether to trust a leader or candidate whose log cannot be compared. It must have the voters that this server knows.
pub(super) fn is_plausible(sent: &Configuration, own: &Configuration, me: u64) -> bool {
    let shared = own.voter_numbers().filter(|number| sent.votes(*number)).count();
    let has_the_others = shared + 1 == own.voters();
    !own.is_sole_voter(me) && (sent.votes(me) || shared > own.voters() / 2 || shared > 0 && has_the_others)
}

#[cfg(test)]
mod tests;
