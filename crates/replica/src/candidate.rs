//! A candidate repeats its requests for votes. After a fault of the network, messages get lost until the connections have
//! recovered. The library would ask again only after another election timeout.
//!
//! Invariants: a repeated request changes no term. For raft, it is a message that has arrived twice.

use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use crate::Replica;

const REPEAT_TICKS: usize = 3;

impl Replica {
    /// Call it after each tick of a server that may campaign.
    pub(crate) fn repeat_vote_requests(&mut self) {
        let raft = &self.node.raft;
        let (kind, term) = match raft.state {
            StateRole::PreCandidate => (MessageType::MsgRequestPreVote, raft.term + 1),
            StateRole::Candidate => (MessageType::MsgRequestVote, raft.term),
            StateRole::Follower | StateRole::Leader => return,
        };
        // A short election timeout ends soon enough.
        if raft.election_elapsed == 0 || !raft.election_elapsed.is_multiple_of(REPEAT_TICKS) || !self.pace.is_patient()
        {
            return;
        }

        let (commit, commit_term) = raft.raft_log.commit_info();
        let index = raft.raft_log.last_index();
        let log_term = raft.raft_log.last_term();
        let mut request = Message { from: self.me, term, index, log_term, commit, commit_term, ..Message::default() };
        request.set_msg_type(kind);

        let others = self.configuration().peers.iter().filter(|(number, peer)| peer.voter && **number != self.me);
        let requests: Vec<_> = others.map(|(&to, _)| Message { to, ..request.clone() }).collect();
        self.node.raft.msgs.extend(requests);
    }
}
