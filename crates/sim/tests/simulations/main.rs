//! All simulations are in one program, because each would link the whole state again.

mod answers;
mod cluster;
mod federation;
mod gossip;
mod local;
mod member;
mod migration;
mod outage;
mod receipt;
mod routing;
mod servers;
