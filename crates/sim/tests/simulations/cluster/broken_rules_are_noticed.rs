//! Each planted bug is noticed: otherwise the invariants would prove nothing.

use sim::cluster::breaches;
use sim::cluster::invariants::traffic::{self, Transfer};
use sim::cluster::plan::Planted;

/// Each bug, the seed at which the search begins, and the text of the invariant that must notice it. The seed only saves
/// time; with `--nocapture`, the test prints the best one.
const EXPECTED: [(Planted, u64, &str); 31] = [
    (Planted::Unsynced, 3, "the committed entry"),
    (Planted::BitRot, 1, "the committed entry"),
    (Planted::SnapshotsLie, 2, "has a different state"),
    (Planted::VotesAfterLoss, 14, "the committed entry"),
    (Planted::WildClocks, 4, "hold a lease at once"),
    (Planted::ClockSleeps, 11, "is not linearizable"),
    (Planted::VotesAtOnce, 2, "hold a lease at once"),
    (Planted::ReadsWithoutLease, 10, "is not linearizable"),
    (Planted::ConfirmsUnasked, 2, "is not linearizable"),
    (Planted::ReadsFromFollowers, 1, "is not linearizable"),
    (Planted::AcknowledgesEarly, 1, "is acknowledged, and nowhere"),
    (Planted::AnswersBeforeState, 3, "is not linearizable"),
    (Planted::ContactMadeUp, 1, "heard of a leader"),
    (Planted::WakesNobody, 1, "missed a change"),
    (Planted::RenewalsForgotten, 1, "after it was renewed"),
    (Planted::DelaysIgnored, 1, "after its holder's session ended"),
    (Planted::LocksOvertake, 8, "after its holder's session ended"),
    (Planted::DelaysNotInSnapshots, 2, "has a different state"),
    (Planted::LevelsOverstated, 1, "has a state of level"),
    (Planted::PromisesForgotten, 5, "no cluster of all servers"),
    (Planted::PromisesTwice, 16, "a cluster of Configuration"),
    (Planted::SilenceIsConsent, 9, "a cluster of Configuration"),
    (Planted::ReleasesAnything, 3, "no cluster of all servers"),
    (Planted::PromisesForEver, 1, "no cluster of all servers"),
    (Planted::FailedLoseVotes, 1, "there was no leader"),
    (Planted::ReturnedWait, 1, "there was no leader"),
    (Planted::ReinstalledAreStrangers, 1, "to raft"),
    (Planted::MovesGoUnnoticed, 1, "to raft"),
    (Planted::LivingAreForcedOut, 8, "failures are tolerated"),
    (Planted::HistoriesUntold, 1, "are in one history"),
    (Planted::OrdersGoAstray, 1, "the acknowledged write"),
];

#[test]
fn every_broken_rule_is_noticed_by_its_invariant() {
    assert_eq!(EXPECTED.map(|(planted, ..)| planted), Planted::ALL);

    for (planted, first, text) in EXPECTED {
        let found = breaches(planted, first).find(|(_, breach)| breach.contains(text));
        let (seed, _) = found.unwrap_or_else(|| panic!("{planted:?} goes unnoticed"));
        println!("{planted:?}: seed {seed}");
    }
}

#[test]
fn each_fault_of_a_transfer_is_noticed() {
    let good = Transfer { data: 1000, sent: 1300, bytes_per_ms: 1, took_ms: 3000, ..Transfer::default() };
    assert_eq!(traffic::look(&good), Ok(()));

    for (bad, text) in [
        (Transfer { sent: 1301, ..good }, "for each byte"),
        (Transfer { sent: 0, ..good }, "for each byte"),
        (Transfer { took_ms: 4000, ..good }, "in time"),
        (Transfer { elections: 1, ..good }, "heartbeats"),
        (Transfer { read_ms_max: 1000, ..good }, "heartbeats"),
    ] {
        assert!(traffic::look(&bad).is_err_and(|breach| breach.contains(text)), "{bad:?}");
    }
}
