//! While the same majority of servers has been up and connected for longer than an election takes, one of them leads.

use super::Verdict;

/// The longest time for an election: a follower waits for up to 1.2 s before it asks for votes, a server that has just
/// started does not vote for 0.75 s, and two candidates may split the votes.
pub const ELECTION_NS: u64 = 5_000_000_000;

#[derive(Debug, Default)]
pub struct MajorityLeads {
    /// When the last leader was lost.
    leaderless_since: Option<u64>,
    /// The longest time without a leader, in nanoseconds.
    pub longest_ns: u64,
}

impl MajorityLeads {
    /// `up_since` holds the time since which each cluster member has been up and connected, or `None` if it is not.
    pub fn look(&mut self, now: u64, up_since: &[Option<u64>], somebody_leads: bool) -> Verdict {
        if somebody_leads {
            self.leaderless_since = None;
            return Ok(());
        }
        let leaderless = now - *self.leaderless_since.get_or_insert(now);
        self.longest_ns = self.longest_ns.max(leaderless);
        let mut up: Vec<u64> = up_since.iter().flatten().copied().collect();
        up.sort_unstable();
        let Some(majority_since) = up.get(up_since.len() / 2) else { return Ok(()) };
        if leaderless.min(now - majority_since) > ELECTION_NS {
            let up = up.len();
            return Err(format!(
                "{up} of {} servers are up, but there was no leader for {} ms",
                up_since.len(),
                leaderless / 1_000_000
            ));
        }
        Ok(())
    }
}
