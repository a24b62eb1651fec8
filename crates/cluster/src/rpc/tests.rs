//! What the tests of the encodings share.

use std::time::Duration;

use server::{QueryMeta, QueryResult, ReadMode};
use state::{Command, Index};

use super::envelope::pack_answer;
use super::{RpcQuery, commands};

pub(crate) fn meta() -> QueryMeta {
    QueryMeta {
        index: Index(7),
        known_leader: true,
        last_contact: Duration::from_millis(3),
        mode: ReadMode::Stale,
        filtered: true,
    }
}

pub(crate) fn round_trip<Q: RpcQuery>(query: &Q, answer: Q::Answer) -> QueryResult<Q::Answer> {
    let packed = pack_answer(query, QueryResult { answer, meta: meta() }, "dc1").unwrap();
    super::unpack(query, &packed, ReadMode::Stale).unwrap().of::<Q>()
}

/// Decodes the arguments of a method into a command.
pub(crate) fn unpack(method: &str, args: &[u8]) -> Command {
    let (_, decode) = commands::METHODS.iter().find(|(spec, _)| spec.name == method).unwrap();
    decode(args).unwrap()
}
