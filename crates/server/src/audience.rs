//! Which tokens may get a cached response.

use std::sync::atomic::{AtomicU64, Ordering};

use acl::{Authorizer, Reads};

/// How many authorizers a response remembers, so that their permissions are not checked again.
const ADMITTED_MAX: usize = 8;

#[derive(Debug)]
pub(crate) enum Audience {
    /// The tokens that allow everything.
    Unrestricted,
    /// The tokens that have these permissions. `admitted` has the numbers of some of them, plus one.
    Granting { reads: Reads, admitted: Box<[AtomicU64; ADMITTED_MAX]> },
    /// The authorizer with this number.
    Only(u64),
}

impl Audience {
    /// Evaluates a query for one token, and finds the tokens that would get the same result.
    pub(crate) fn of<T>(may: &dyn Authorizer, evaluate: impl FnOnce(&dyn Authorizer) -> T) -> (T, Option<Audience>) {
        if may.allows_everything() {
            return (evaluate(may), Some(Audience::Unrestricted));
        }
        let (result, reads) = acl::record(may, evaluate);
        let granting = reads.map(|reads| Audience::Granting { reads, admitted: Box::default() });
        (result, granting.or_else(|| may.number().map(Audience::Only)))
    }

    /// Whether the token belongs to the audience, as far as that is known without checking its permissions.
    pub(crate) fn is_known_to_include(&self, may: &dyn Authorizer) -> bool {
        match self {
            Audience::Unrestricted => may.allows_everything(),
            Audience::Granting { admitted, .. } => {
                let is_admitted = |number| admitted[place(number)].load(Ordering::Relaxed) == number + 1;
                may.allows_everything() || may.number().is_some_and(is_admitted)
            }
            Audience::Only(number) => may.number() == Some(*number),
        }
    }

    pub(crate) fn includes(&self, may: &dyn Authorizer) -> bool {
        let Audience::Granting { reads, admitted } = self else { return self.is_known_to_include(may) };
        let is_granted = reads.are_granted_by(may);
        if let Some(number) = may.number().filter(|_| is_granted) {
            admitted[place(number)].store(number + 1, Ordering::Relaxed);
        }
        is_granted
    }

    /// The memory that it uses.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Audience::Granting { reads, admitted } => reads.bytes() + size_of_val(&**admitted),
            Audience::Unrestricted | Audience::Only(_) => 0,
        }
    }
}

fn place(number: u64) -> usize {
    number as usize % ADMITTED_MAX
}
