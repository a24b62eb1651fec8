//! The method with which a client agent sends several reads in one call.
//!
//! A server authorizes and evaluates each read as usual. It then names the response by its hash, and sends it only if
//! the agent lacks it.
//!
//! Invariants: a read gets exactly the response that a plain call would have got.

pub(crate) mod message;
mod serve;

pub(crate) use self::message::SPEC;
pub(crate) use self::serve::answer;
