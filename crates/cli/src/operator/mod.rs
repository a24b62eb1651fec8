//! `operator`, `keyring` and `doctor`: commands for running the cluster.

mod audit;
mod autopilot;
pub(crate) mod doctor;
mod keyring;
mod raft;
mod usage;
mod utilization;

use crate::Command;

pub(crate) const COMMANDS: &[Command] = &[
    doctor::DOCTOR,
    keyring::KEYRING,
    Command::group_of_options(
        "operator",
        "Provides cluster-level tools for operators",
        "Tools for the health and size of the cluster. Some change how it runs: use them with care.",
    ),
    Command::group_of_options(
        "operator autopilot",
        "Shows the servers' health, and sets how they are replaced",
        autopilot::ABOUT,
    ),
    audit::AUDIT,
    autopilot::GET_CONFIG,
    autopilot::SET_CONFIG,
    autopilot::STATE,
    Command::group_of_options(
        "operator raft",
        "Provides cluster-level tools for operators",
        "Shows and changes the Raft configuration.",
    ),
    raft::DISCARD_HISTORY,
    raft::LIST_PEERS,
    raft::REMOVE_PEER,
    raft::TRANSFER_LEADER,
    Command::group("operator usage", "Counts what the cluster holds", "Counts what is registered."),
    usage::INSTANCES,
    utilization::UTILIZATION,
];

#[cfg(test)]
mod tests;
