//! The commands for moving from Consul and back. They need a server's code, which the rest of the command line lacks.

mod check;
mod export;
mod extract;
mod import;
mod live;
mod rehearse;
mod set_aside;

use cli::Command;

pub const COMMANDS: &[Command] = &[
    check::command::GROUP,
    check::command::MIGRATE_CHECK,
    export::command::EXPORT,
    extract::EXTRACT,
    import::IMPORT,
    rehearse::REHEARSE,
    live::FOLLOW,
    live::STATUS,
    live::RELOAD,
    live::TAKE_OVER,
    live::ROLL_BACK,
    live::FINISH,
];
