//! Records the permissions that a computation asks for. Its result holds for every token that has them too.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{Access, Authorizer, Fingerprint, Need, Resource, Secret};

/// Permissions to read, with their names.
#[derive(Debug, Default)]
pub struct Reads(Vec<Read>);

#[derive(Debug)]
enum Read {
    Key(Box<[u8]>),
    KeyPrefix(Box<[u8]>),
    Node(Box<str>),
    EveryNode,
    Service(Box<str>),
}

impl Read {
    fn of(need: Need<'_>) -> Option<Read> {
        match need.resource {
            _ if need.access != Access::Read => None,
            Resource::Key(key) => Some(Read::Key(key.into())),
            Resource::KeyPrefix(prefix) => Some(Read::KeyPrefix(prefix.into())),
            Resource::Node(name) => Some(Read::Node(name.into())),
            Resource::EveryNode => Some(Read::EveryNode),
            Resource::Service(name) => Some(Read::Service(name.into())),
            _ => None,
        }
    }

    fn need(&self) -> Need<'_> {
        Need::read(match self {
            Read::Key(key) => Resource::Key(key),
            Read::KeyPrefix(prefix) => Resource::KeyPrefix(prefix),
            Read::Node(name) => Resource::Node(name),
            Read::EveryNode => Resource::EveryNode,
            Read::Service(name) => Resource::Service(name),
        })
    }
}

impl Reads {
    #[must_use]
    pub fn are_granted_by(&self, may: &dyn Authorizer) -> bool {
        self.0.iter().all(|read| may.allows(read.need()))
    }

    /// The memory that they use.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let name = |read: &Read| match read {
            Read::Key(name) | Read::KeyPrefix(name) => name.len(),
            Read::Node(name) | Read::Service(name) => name.len(),
            Read::EveryNode => 0,
        };
        self.0.iter().map(|read| size_of::<Read>() + name(read)).sum()
    }
}

/// Decides as another authorizer does.
struct Recorder<'a> {
    may: &'a dyn Authorizer,
    /// `None` once the result is specific to this token.
    reads: Mutex<Option<Reads>>,
}

impl Recorder<'_> {
    fn reads(&self) -> MutexGuard<'_, Option<Reads>> {
        self.reads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Authorizer for Recorder<'_> {
    fn allows(&self, need: Need<'_>) -> bool {
        let is_allowed = self.may.allows(need);
        let mut reads = self.reads();
        match reads.as_mut().filter(|_| is_allowed) {
            // Rows ask for their node and their service in turn, and neighbours often share them.
            Some(Reads(list)) if list.iter().rev().take(2).any(|read| read.need() == need) => {}
            Some(Reads(list)) if let Some(read) = Read::of(need) => list.push(read),
            _ => *reads = None,
        }
        is_allowed
    }

    fn accessor(&self) -> Option<&str> {
        *self.reads() = None;
        self.may.accessor()
    }

    fn secret(&self) -> Option<&Secret> {
        *self.reads() = None;
        self.may.secret()
    }

    fn read_fingerprint(&self) -> Fingerprint {
        *self.reads() = None;
        self.may.read_fingerprint()
    }
}

/// Runs a computation with the permissions of `may`, and returns those that it has used. `None` if one was refused, or
/// if it asked for anything but reading keys, nodes and services.
pub fn record<T>(may: &dyn Authorizer, compute: impl FnOnce(&dyn Authorizer) -> T) -> (T, Option<Reads>) {
    let recorder = Recorder { may, reads: Mutex::new(Some(Reads::default())) };
    let result = compute(&recorder);
    let reads = recorder.reads().take();
    (result, reads)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Hiding(&'static str);

    impl Authorizer for Hiding {
        fn allows(&self, need: Need<'_>) -> bool {
            need.resource != Resource::Node(self.0)
        }

        fn accessor(&self) -> Option<&str> {
            None
        }
    }

    fn read_nodes(may: &dyn Authorizer) -> usize {
        ["a", "a", "b", "c", "a"].into_iter().filter(|name| may.allows(Need::read(Resource::Node(name)))).count()
    }

    #[test]
    fn a_result_holds_for_tokens_that_grant_what_it_used() {
        let (count, reads) = record(&Hiding("z"), read_nodes);
        let reads = reads.expect("nothing was refused");
        assert_eq!(count, 5);
        assert_eq!(["a", "b", "c", "d"].map(|name| reads.are_granted_by(&Hiding(name))), [false, false, false, true]);
    }

    #[test]
    fn refusals_and_other_questions_make_a_result_specific_to_its_token() {
        assert!(matches!(record(&Hiding("b"), read_nodes), (4, None)));
        assert!(matches!(record(&Hiding("z"), |may| may.allows(Need::write(Resource::Node("a")))), (true, None)));
        assert!(matches!(record(&Hiding("z"), |may| may.allows(Need::read(Resource::Acl))), (true, None)));
        assert!(matches!(record(&Hiding("z"), |may| may.secret().is_some()), (false, None)));
    }
}
