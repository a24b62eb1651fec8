//! Tests of the whole process: it is started, killed, starved of resources and misconfigured, and queried over its
//! sockets.
//!
//! Invariants: each test has its own agents and directories; agents exit when their test ends, even on failure; random
//! values come from a seed that is printed on failure. Tests wait for conditions, with a timeout.

#![expect(clippy::disallowed_macros, clippy::disallowed_methods, reason = "tests may block")]

// The tests. CONTRIBUTING.md says which command runs each folder.
mod clusters;
mod consul;
mod faults;
mod formats;
mod mesh;
mod single;

// What they share.
mod fixture;
mod harness;
mod name_server;
mod netns;
mod target;
mod wrong_clock;
