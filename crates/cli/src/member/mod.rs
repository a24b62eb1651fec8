//! `cluster`: the commands that need a running agent. The binary adds `init` and `join`.

mod expel;
mod invite;
mod status;

use crate::Command;

pub(crate) const COMMANDS: &[Command] = &[
    Command::group(
        "cluster",
        "Builds a secured cluster, and manages its members",
        "`init` makes the first server. `invite` and `join` add each further host. The cluster has\ngossip encryption, \
         mutual TLS and ACLs, and renews its certificates by itself.",
    ),
    expel::EXPEL,
    invite::INVITE,
    status::ROTATE,
    status::STATUS,
];
