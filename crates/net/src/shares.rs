//! Divides a limited resource among callers.
//!
//! Invariants: a caller may hold as much as it leaves free. So one caller gets at most half, and there is always
//! something left for the next one.

use std::collections::HashMap;
use std::hash::Hash;

/// The amounts that are in use, in total and by holder.
#[derive(Debug)]
pub struct Shares<H> {
    capacity: usize,
    used: usize,
    held: HashMap<H, usize>,
}

impl<H: Clone + Eq + Hash> Shares<H> {
    #[must_use]
    pub fn new(capacity: usize) -> Self {
        Shares { capacity, used: 0, held: HashMap::new() }
    }

    pub fn held(&self, holder: &H) -> usize {
        self.held.get(holder).copied().unwrap_or(0)
    }

    /// Whether the holder may take this much more.
    pub fn allows(&self, holder: &H, amount: usize) -> bool {
        self.held(holder) + amount <= self.capacity.saturating_sub(self.used + amount)
    }

    /// Uses the amount once, and counts it for each of the holders, such as a caller's token and its address.
    pub fn take(&mut self, holders: &[H], amount: usize) {
        self.used += amount;
        for holder in holders.iter().filter(|_| amount > 0) {
            *self.held.entry(holder.clone()).or_default() += amount;
        }
    }

    /// Undoes [`Shares::take`].
    pub fn give_back(&mut self, holders: &[H], amount: usize) {
        self.used -= amount;
        for holder in holders {
            match self.held(holder) - amount {
                0 => self.held.remove(holder),
                rest => self.held.insert(holder.clone(), rest),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Shares;

    #[test]
    fn each_holder_leaves_as_much_as_it_takes() {
        let mut shares = Shares::new(100);
        assert!(shares.allows(&'a', 50) && !shares.allows(&'a', 51));
        shares.take(&['a'], 50);
        assert!(!shares.allows(&'a', 1));
        assert!(shares.allows(&'b', 25) && !shares.allows(&'b', 26));
        shares.give_back(&['a'], 50);
        assert!(shares.allows(&'b', 50) && shares.held.is_empty());
    }
}
