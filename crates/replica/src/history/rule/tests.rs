//! The rule, case by case. Servers are letters; see `lineage` for the logs.

use state::Level;

use super::Decision::{GiveUp, JoinRecovery, StayApart};
use super::Footing::{Follows, Leaderless, Leads};
use super::Reason::{Majority, NothingIsLost, Order};
use super::{Decision, Footing, Meeting, decide, is_plausible, stays_out};
use crate::history::hello::{Account, Hello};
use crate::history::lineage::tests::lineage;
use crate::{Configuration, Peer, number_of};

fn voters(ids: &str) -> Configuration {
    Configuration::founding(7, ids.chars().map(|id| (id.to_string(), id.to_string())))
}

/// The first of these voters.
fn server(ids: &str, log: &str) -> Account {
    let configuration = Configuration { lineage: lineage(log), ..voters(ids) };
    Account { number: number_of(&ids[..1]), address: ids[..1].to_owned(), configuration, hello: Hello::default() }
}

impl Account {
    fn given(self, file: &str) -> Self {
        let configuration = self.configuration.recovered(voters(file).peers, self.log().through, Level::LATEST);
        Account { configuration, ..self }
    }

    fn leading(mut self, followers: &str) -> Self {
        self.configuration.lineage.note(self.log().through + 1, self.number, false);
        for (number, peer) in voters(followers).peers {
            self.hello.followers.insert(number);
            self.configuration.peers.entry(number).or_insert(Peer { voter: false, ..peer });
        }
        self.hello.serves = true;
        self
    }

    fn rebuilt(mut self) -> Self {
        self.configuration.cluster = 8;
        self
    }

    fn meets(&self, other: &Account, footing: Footing) -> Decision {
        decide(Meeting { own: self, other, footing, present: &[], is_ordered: false })
    }
}

#[test]
fn writes_go_only_with_a_majority_of_the_own_voters() {
    let own = server("abcde", "xXX");
    let other = |followers| server("ebcda", "xX").given("e").leading(followers);
    for followers in ["e", "ed", "eda", "edpqrst"] {
        for footing in [Leads, Follows, Leaderless] {
            assert_eq!(own.meets(&other(followers), footing), StayApart, "{followers}");
        }
    }
    assert_eq!(own.meets(&other("edc"), Leaderless), GiveUp(Majority));
    assert_eq!(server("abde", "xXX").meets(&other("ed"), Leaderless), StayApart, "half is no majority");
}

#[test]
fn copies_and_rebuilt_servers_are_no_majority() {
    let own = server("abc", "xXX");
    assert_eq!(own.meets(&server("bca", "y").rebuilt().leading("bc"), Leaderless), StayApart);

    let other = server("bca", "xX").given("bc").leading("bc");
    let meeting = Meeting { own: &own, other: &other, footing: Leads, present: &[number_of("c")], is_ordered: false };
    assert_eq!(decide(meeting), StayApart);
    assert_eq!(decide(Meeting { is_ordered: true, ..meeting }), GiveUp(Order));
}

#[test]
fn a_server_does_not_follow_a_history_that_has_its_copy() {
    let own = server("abc", "xX");
    let mut file = voters("abc").peers;
    file.values_mut().for_each(|peer| peer.address.push_str("-staging"));

    let mut staging = server("bca", "xX");
    staging.configuration = staging.configuration.recovered(file, 2, Level::LATEST);
    let staging = staging.leading("bc");
    assert_eq!(own.meets(&staging, Leaderless), StayApart);
    assert!(!stays_out(&own, &staging, true));

    let moved = Account { address: "a-staging".to_owned(), ..own };
    assert_eq!(moved.meets(&staging, Leaderless), GiveUp(NothingIsLost), "the file names this very server");

    let with_write = Account { address: moved.address, ..server("abc", "xXX") };
    assert_eq!(with_write.meets(&staging, Leaderless), StayApart, "the other two may be copies");
}

#[test]
fn returning_server_joins_only_if_it_is_known_to_lose_nothing() {
    let recovered = server("cab", "xX").given("c").leading("c");
    let mut own = server("abc", "xXyy");
    assert_eq!(own.meets(&recovered, Leads), GiveUp(NothingIsLost));
    assert_eq!(own.meets(&recovered, Follows), StayApart);
    assert_eq!(recovered.meets(&own.clone().leading("ab"), Leads), StayApart);
    let renamed = Account { number: number_of("p"), address: "p".to_owned(), ..server("abc", "xX") };
    assert_eq!(own.meets(&renamed.given("p").leading("p"), Leads), StayApart, "a copy with another ID");
    assert_eq!(server("ab", "xXyy").meets(&recovered, Leads), GiveUp(NothingIsLost), "it has dropped the survivor");

    own.hello = Hello { stored: Some(lineage("xXyyY")), ..Hello::default() };
    assert_eq!(own.meets(&recovered, Leaderless), StayApart, "the last entry may have been acknowledged");
    own.hello = Hello { lacks_data: true, ..Hello::default() };
    assert_eq!(own.meets(&recovered, Leaderless), StayApart);
}

#[test]
fn image_of_a_sole_voter_gives_way_unless_it_has_taken_a_write() {
    let grown = server("bca", "xXxx").leading("bc");
    assert_eq!(server("a", "xXy").meets(&grown, Leads), GiveUp(NothingIsLost));
    assert_eq!(server("a", "xXY").meets(&grown, Leads), StayApart);
    assert_eq!(grown.meets(&server("a", "xXY").leading("a"), Leads), StayApart);
}

#[test]
fn only_a_blank_sole_voter_joins_another_cluster() {
    let existing = server("b", "xX").leading("b");
    let blank = server("a", "yy").rebuilt();
    assert_eq!(blank.meets(&existing, Leads), GiveUp(NothingIsLost));
    assert_eq!(blank.meets(&server("bcd", "x"), Leaderless), GiveUp(NothingIsLost));
    assert_eq!(blank.meets(&server("bcd", "xX"), Leads), StayApart);
    assert_eq!(blank.meets(&server("b", "x").leading("b"), Leads), StayApart);
    assert_eq!(server("a", "xX").rebuilt().meets(&existing, Leads), StayApart);
    assert_eq!(server("apq", "y").rebuilt().meets(&existing, Leads), StayApart);
}

#[test]
fn survivors_with_one_file_keep_the_log_with_the_writes() {
    let complete = server("abc", "xXXX").given("ab");
    for log in ["xX", "xXyyyy", "xXY"] {
        let wrong_files = ["b", "bp", "bq", "br", "bs", "bt"];
        let stale = wrong_files.into_iter().fold(server("bac", log), Account::given).given("ab");
        assert_eq!(stale.meets(&complete, Leaderless), GiveUp(Order));
        assert_eq!(complete.meets(&stale, Leaderless), StayApart);
    }

    let mut later = server("bac", "xXY").given("ab");
    later.hello.last_term = 1;
    assert_eq!(complete.meets(&later, Leaderless), GiveUp(Order), "a deposed leader's entries were not committed");
}

#[test]
fn server_without_the_file_brings_its_writes_only_if_it_cannot_be_outvoted() {
    let own = server("abcde", "xXX");
    assert_eq!(own.meets(&server("bacde", "xX").given("ab"), Leaderless), JoinRecovery);
    assert_eq!(own.meets(&server("bacde", "xXy").given("ab"), Leaderless), StayApart);
    assert_eq!(own.meets(&server("bacde", "xX").given("abc"), Leaderless), StayApart);
    assert_eq!(own.meets(&server("bacde", "xXX").given("abc"), Leaderless), GiveUp(NothingIsLost));
}

#[test]
fn starting_server_stays_out_beside_a_side_that_serves_or_has_more() {
    let stale = server("cab", "xX").given("c");
    let mut complete = server("abc", "xXX");
    assert!(stays_out(&stale, &complete, false));
    assert!(!stays_out(&complete, &stale, false) && stays_out(&complete, &stale, true));
    assert!(!stays_out(&complete, &server("c", "Y").rebuilt(), true));
    assert!(!stays_out(&complete, &server("cab", "xY"), true));

    let mut restarted = server("abc", "x");
    restarted.hello.stored = Some(lineage("xXX"));
    assert!(!stays_out(&restarted, &stale, false) && stays_out(&stale, &restarted, false));

    let corrected = server("cab", "xXXY").given("c").given("abc");
    assert!(stays_out(&complete, &corrected, false) && stays_out(&complete.clone().given("abc"), &corrected, false));
    assert!(!stays_out(&server("abc", "xXXX").given("abc"), &corrected, false), "the majority has its own writes");

    complete.hello.defers = true;
    assert!(!stays_out(&stale, &complete, false));
}

#[test]
fn leader_without_a_lineage_needs_the_known_voters() {
    let check = |sent, own| is_plausible(&voters(sent), &voters(own), number_of("a"));
    assert!(check("apq", "abc") && check("bcp", "abc") && check("b", "ab") && check("bcd", "abcde"));
    assert!(!check("b", "abc") && !check("bc", "abcde") && !check("abc", "a"));
}

#[test]
fn of_two_servers_that_were_each_recovered_alone_one_gives_way() {
    let moves = |one: &Account, other: &Account, footing| one.meets(other, footing) == GiveUp(NothingIsLost);
    let [a, b] = [server("abc", "xX").given("a"), server("bac", "xX").given("b")];
    let [leading_a, leading_b] = [a.clone().leading("a"), b.clone().leading("b")];

    assert_ne!(moves(&a, &b, Leaderless), moves(&b, &a, Leaderless));
    assert_ne!(moves(&leading_a, &leading_b, Leads), moves(&leading_b, &leading_a, Leads));
    for (first, later) in [(&leading_a, &b), (&leading_b, &a)] {
        assert!(moves(later, first, Leaderless) && !moves(first, later, Leads));
    }

    let longer = server("cab", "xXX").given("c");
    assert!(moves(&a, &longer, Leaderless) && moves(&b, &longer, Leaderless) && !moves(&longer, &a, Leaderless));
    assert!(!moves(&server("abc", "xX").given("ab").leading("ab"), &longer.leading("c"), Leads), "it is not alone");
}

#[test]
fn image_gives_way_to_a_cluster_without_a_leader_only_if_it_does_not_lead_or_lacks_writes() {
    let image = server("a", "xXy");

    assert_eq!(image.meets(&server("bca", "xXx"), Leaderless), GiveUp(NothingIsLost));
    assert_eq!(image.meets(&server("bca", "xXX"), Leads), GiveUp(NothingIsLost));
    assert_eq!(image.meets(&server("bca", "xXx"), Leads), StayApart);
}

#[test]
fn server_follows_a_recovery_without_a_leader_only_if_a_new_file_names_it() {
    let own = server("abcde", "xX");
    let survivor = |file| server("bacde", "xX").given(file);
    let mut earlier = survivor("abc").leading("bc");
    earlier.hello = Hello::default();

    assert_eq!(own.meets(&survivor("abc"), Leaderless), GiveUp(NothingIsLost));
    assert_eq!(own.meets(&survivor("abc"), Leads), StayApart);
    assert_eq!(own.meets(&survivor("bcd"), Leaderless), StayApart);
    assert_eq!(own.meets(&earlier, Leaderless), StayApart);
}
