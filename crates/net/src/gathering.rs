//! Decides whether a task yields before it sends, so that other tasks can add to the same write or call.
//!
//! If no other task is ready, yielding wakes another thread of the runtime for nothing. That costs about as much as the
//! write. So a sender whose yields gain nothing only tries again now and then.

/// A sender goes on yielding until this many yields in a row have gained nothing.
const MISSES_MAX: u32 = 4;
/// After that, it yields before one in this many sends.
const TRIAL_INTERVAL: u32 = 32;

#[derive(Debug, Default)]
pub struct Gathering {
    /// The sends since a yield has last gained something.
    sends: u32,
}

impl Gathering {
    /// Call this once before each send.
    pub fn should_yield(&mut self) -> bool {
        self.sends = self.sends.wrapping_add(1);
        self.sends <= MISSES_MAX || self.sends.is_multiple_of(TRIAL_INTERVAL)
    }

    /// Call this when a send was shared.
    pub fn note_gain(&mut self) {
        self.sends = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::Gathering;

    #[test]
    fn a_lone_sender_rarely_yields_until_it_has_company() {
        let mut gathering = Gathering::default();
        let mut yields = |sends| (0..sends).filter(|_| gathering.should_yield()).count();
        assert_eq!([yields(4), yields(27), yields(320)], [4, 0, 10]);
        gathering.note_gain();
        assert!(gathering.should_yield());
    }
}
