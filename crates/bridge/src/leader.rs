//! The bridge as the leader of Consul's cluster: it commits entries, and moves the votes to where the phase wants them.
//!
//! | goal | voters, each step committed before the next |
//! |---|---|
//! | Curule leads | Consul's servers and the bridge; the bridge |
//! | Consul leads | the bridge; Consul's servers and the bridge; Consul's servers, one of which is told to campaign |
//!
//! Consul refuses candidates that have no vote in its own log. Without the middle step, the way back would therefore
//! stall if a server fails.

use crate::{Bridge, Change, Configuration, Phase, Step};

impl Bridge {
    pub(crate) fn lead(&mut self, step: &mut Step) {
        self.feed.follow_configuration(&step.journal);
        self.commit(step);
        let journal = &step.journal;
        let is_settled = journal.commit().term == journal.term() && journal.commit() == journal.last();
        if is_settled {
            self.advance(step);
        }
        // The indexes of new entries are certain only once they are stored.
        if step.effects.changes.is_empty() {
            self.feed.send(step);
        }
    }

    fn commit(&self, step: &mut Step) {
        let journal = &step.journal;
        let matched = |id: &str| if id == journal.bridge().id { journal.last().index } else { self.feed.matched(id) };
        let index = journal.reached_by_quorum(matched);
        if index > journal.commit().index && journal.term_at(index) == Some(journal.term()) {
            step.change(Change::Commit(index));
        }
    }

    /// Whether enough servers have the whole log. The others may not know the bridge's ID, and would refuse it.
    fn could_be_elected_again(&self, step: &Step) -> bool {
        let (last, peers) = (step.journal.last().index, step.journal.peers().count());
        step.journal.peers().filter(|peer| self.feed.matched(&peer.id) == last).count() * 2 > peers
    }

    /// Takes the next step towards the goal. All entries are committed.
    fn advance(&mut self, step: &mut Step) {
        let (bridge, current) = (step.journal.bridge().clone(), step.journal.committed_configuration().clone());
        let with_votes = |votes: &dyn Fn(bool, bool) -> bool| {
            let members = current.members().map(|(server, has_vote)| {
                let has_vote = votes(server.id == bridge.id, has_vote);
                (server, has_vote)
            });
            Change::Configure(Configuration::new(0, members))
        };
        let (is_alone, has_vote) = (current.has_sole_voter(&bridge.id), current.votes(&bridge.id));
        match step.journal.phase() {
            Phase::Leading | Phase::Finishing if bridge != self.own => step.change(Change::Move(self.own.clone())),
            Phase::Leading | Phase::Finishing | Phase::Abandoned => {}
            Phase::TakingOver if is_alone => step.change(Change::Phase(Phase::Leading)),
            Phase::TakingOver if has_vote => step.change(with_votes(&|is_bridge, _| is_bridge)),
            _ if is_alone && self.could_be_elected_again(step) => step.change(with_votes(&|_, _| true)),
            _ if is_alone => {}
            _ if has_vote => step.change(with_votes(&|is_bridge, has_vote| has_vote && !is_bridge)),
            _ => self.feed.hand_over(step),
        }
    }
}
