//! No server meets a command or a state above the feature level of its version. The level never falls, and it rises
//! once all servers are upgraded.

use state::{Level, State};

use super::Verdict;
use crate::cluster::chronicle::Event;

pub fn applied(event: &Event, after: &State) -> Verdict {
    let needed = event.command.as_ref().map_or(Level::FIRST, state::Command::level).max(event.before.level());
    if after.level() < needed {
        return Err(format!("entry {} needs level {needed}, and leaves level {}", after.applied(), after.level()));
    }
    Ok(())
}

pub fn look(server: usize, supported: Level, state: &State) -> Verdict {
    if state.level() > supported {
        return Err(format!("server {server} supports level {supported}, and has a state of level {}", state.level()));
    }
    Ok(())
}

pub fn settled(state: &State) -> Verdict {
    if state.level() == Level::LATEST { Ok(()) } else { Err(format!("the level has stayed at {}", state.level())) }
}
