//! The DNS server: service discovery by name resolution.
//!
//! Two halves. [`answer`] is pure: bytes of a request and one state in, bytes of a reply out; what it cannot
//! know by itself it names in its [`Outcome`]. [`serve`] is the shell around it: sockets, time, chance and
//! upstream resolvers.
//!
//! Invariants:
//! - No request makes it panic, loop without a bound, or send more over UDP than the asker said it can take,
//!   save a single record that is longer than that.
//! - A reply that lacks answers has the TC flag, or its [`Limit`] is logged, unless `dns_config` asks for that.
//! - Everything that is shown was asked for through an [`acl::Authorizer`].
//! - Question and owner names are echoed with the letter case in which they came.
//!
//! Not here: caches. What other datacenters have is asked of their servers.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests may block"))]

mod answer;
mod labels;
mod limit;
mod message;
mod name;
mod record;
mod request;
mod serve;
mod settings;
mod truncate;

pub use answer::{Aliases, Context, Fetched, Handled, Outcome, Subject, Transport, answer};
pub use limit::Limit;
pub use serve::{Listeners, Sources, bind, grpc_method, inherit, serve};
pub use settings::{BadAddress, RecursorStrategy, ServiceTtls, Settings, Soa, domain, recursor_address};
