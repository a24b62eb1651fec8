//! `troubleshoot`: finds out why traffic does not pass. These commands ask Envoy or the network, not an agent.

mod envoy;
mod ports;
mod proxy;
mod upstreams;

use crate::Command;

pub(crate) const COMMANDS: &[Command] = &[
    Command::group(
        "troubleshoot",
        "Finds the cause of connection problems",
        "Checks a local Envoy, or the ports of a host.",
    ),
    ports::PORTS,
    proxy::PROXY,
    upstreams::UPSTREAMS,
];
