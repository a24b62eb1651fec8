//! Open connections, counted in total and by client address.
//!
//! Invariants: neither count exceeds its limit; a connection counts until its [`Permit`] is dropped, however it ends;
//! an address without connections takes no memory.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

/// The connections of one service, across all of its listeners.
#[derive(Debug)]
pub struct Connections {
    max: usize,
    /// Locked only briefly. Connections are opened and closed on different tasks.
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    total: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// Why a connection is not admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The total limit has been reached.
    Total,
    /// This client's limit has been reached.
    Client,
}

/// Counts as one open connection until dropped.
#[derive(Debug)]
pub struct Permit {
    connections: Arc<Connections>,
    address: Option<IpAddr>,
}

impl Connections {
    /// Admits up to `max` connections at a time.
    #[must_use]
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Connections { max, open: Mutex::default() })
    }

    /// Admits a connection. `max` is the per-address limit; zero means unlimited. Clients without an address (on a Unix
    /// socket) count only toward the total.
    pub fn admit(self: &Arc<Self>, address: Option<IpAddr>, max: usize) -> Result<Permit, Refusal> {
        let address = address.map(|address| address.to_canonical());
        let mut open = self.open.lock();
        if open.total >= self.max {
            return Err(Refusal::Total);
        }
        if let Some(address) = address {
            let count = open.by_address.entry(address).or_default();
            if max > 0 && *count >= max {
                return Err(Refusal::Client);
            }
            *count += 1;
        }
        open.total += 1;
        Ok(Permit { connections: Arc::clone(self), address })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.connections.open.lock();
        open.total -= 1;
        let Some(address) = self.address else { return };
        if let Some(count) = open.by_address.get_mut(&address) {
            *count -= 1;
            if *count == 0 {
                open.by_address.remove(&address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{Connections, Refusal};

    #[test]
    fn both_limits_hold_and_the_counts_return_to_zero() {
        let connections = Connections::new(5);
        let [one, same, other]: [IpAddr; 3] =
            ["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"].map(|text| text.parse().unwrap());
        let mut held: Vec<_> = (0..3).map(|_| connections.admit(Some(one), 3).unwrap()).collect();
        assert_eq!(connections.admit(Some(same), 3).unwrap_err(), Refusal::Client);
        held.push(connections.admit(Some(other), 3).unwrap());
        held.push(connections.admit(None, 1).unwrap());
        assert_eq!(connections.admit(Some(other), 0).unwrap_err(), Refusal::Total);
        assert_eq!(connections.admit(None, 0).unwrap_err(), Refusal::Total);
        held.clear();
        assert!(connections.open.lock().by_address.is_empty());
        assert_eq!(connections.open.lock().total, 0);
    }
}
