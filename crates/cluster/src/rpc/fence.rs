//! Lets the leader refuse a write that its agent has given up, if a newer one has overtaken it.
//!
//! Such a write can wait behind a firewall or in a frozen follower. An old check result would then end a lock.
//! The fence is for writes without an identity: those of older agents, and all below feature level 12.
//!
//! Invariants: the fence is not replicated. A server that has not seen the newer write accepts the old one, and the
//! agent's next comparison repairs the catalog.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::Error;

/// At least this many writers are remembered, and at most twice as many.
const WRITERS: usize = 65_536;

/// Orders the writes of one agent. Consul and older releases ignore it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Stamp {
    /// The agent picks this number at random when it starts. Other agents cannot guess it, so they cannot block its writes.
    pub writer: u64,
    /// The agent raises it after a call has failed or got no response.
    pub epoch: u64,
}

/// The highest epoch that this server has seen from each agent. It leaves out agents at epoch 0.
#[derive(Debug, Default)]
pub(crate) struct Fence {
    recent: HashMap<u64, u64>,
    older: HashMap<u64, u64>,
}

impl Fence {
    pub(crate) fn admit(&mut self, Stamp { writer, epoch }: Stamp) -> Result<(), Error> {
        let highest = self.recent.get(&writer).or_else(|| self.older.get(&writer));
        if highest.is_some_and(|highest| epoch < *highest) {
            // With this kind, agents and followers of all releases treat it like a write that got no response.
            return Err(Error::Interrupted("a newer write of the same agent has overtaken this one".to_owned()));
        }

        if epoch > 0 {
            self.recent.insert(writer, epoch);
        }
        if self.recent.len() >= WRITERS {
            self.older = std::mem::take(&mut self.recent);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Fence, Stamp, WRITERS};

    fn admits(fence: &mut Fence, writer: usize, epoch: u64) -> bool {
        fence.admit(Stamp { writer: writer as u64, epoch }).is_ok()
    }

    #[test]
    fn only_an_earlier_epoch_of_the_same_writer_is_refused() {
        let mut fence = Fence::default();
        let writes = [(1, 0), (1, 2), (1, 1), (1, 0), (1, 2), (2, 0)];

        let admitted = writes.map(|(writer, epoch)| admits(&mut fence, writer, epoch));
        assert_eq!(admitted, [true, true, false, false, true, true]);
    }

    #[test]
    fn the_oldest_writers_are_forgotten() {
        let mut fence = Fence::default();
        for writer in 0..2 * WRITERS {
            assert!(admits(&mut fence, writer, 1));
        }

        assert_eq!([0, WRITERS].map(|writer| admits(&mut fence, writer, 0)), [true, false]);
    }
}
