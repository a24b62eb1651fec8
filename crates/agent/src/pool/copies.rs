//! Shares among client agents which histories are copies of their servers, and has gossip refuse those.
//!
//! A refused claim is not passed on, so a new agent, or most agents of a large pool, would not know of a copy.
//!
//! Invariants: an agent announces only a copy that it has heard itself. So all forget one that has stopped.

use std::collections::BTreeSet;

use cluster::route::servers::{Claim, Selection};
use gossip::serf::consul;
use gossip::serf::identity::{Identity, Side};
use gossip::serf::member::{Member, MemberStatus};

use crate::Agent;

const COPY_TAG: &str = "curule_copy";
/// Each changed tag is gossiped to all members, so only a few agents announce the same copy.
const WITNESSES_MAX: usize = 3;

impl Agent {
    /// The servers that gossip has lately refused for their names.
    pub(crate) async fn claims(&self) -> Vec<Claim> {
        let claim = |claimant: Member| {
            let Side::Of(history) = Identity::read(&claimant.tags).side else { return None };
            consul::server(&claimant).map(|_| Claim { name: claimant.name, history })
        };
        self.claimants().await.into_iter().filter_map(claim).collect()
    }

    /// Returns the copies that gossip has refused since the last call.
    pub(crate) async fn ban_copies(&self, selection: &Selection, members: &[Member]) -> BTreeSet<u64> {
        let Some((pool, history)) = self.pool(false).zip(selection.pin.history) else { return BTreeSet::new() };
        let mut own = None;
        let mut announced = Vec::new();

        for member in members.iter().filter(|member| member.status == MemberStatus::Alive) {
            match u64::from_str_radix(member.tag(COPY_TAG), 16) {
                Ok(copy) if member.name == self.settings().node_name => own = Some(copy),
                Ok(copy) if Identity::read(&member.tags).side == Side::Of(history) => announced.push(copy),
                _ => {}
            }
        }

        let lacks_witness = |copy: &u64| announced.iter().filter(|other| *other == copy).count() < WITNESSES_MAX;
        let kept = own.filter(|copy| selection.copies.contains(copy));
        let wanted = kept.or_else(|| selection.copies.iter().copied().find(lacks_witness));
        if wanted != own {
            self.set_own_tag(COPY_TAG, wanted.map(|copy| format!("{copy:016x}")).unwrap_or_default()).await;
        }

        pool.ban_copies(selection.copies.iter().copied().chain(announced).collect()).await
    }
}
