//! A supervised program on Windows. `unix.rs` describes the functions.
//!
//! Windows cannot ask a program to stop, so its job object is killed. Ctrl-C reaches the program directly.

use std::io;
use std::process::ExitStatus;

use tokio::process::Command;

use super::Event;
use crate::programs::{Child, Group};
use crate::signals::StopSignal;

#[derive(Debug)]
pub struct Supervised {
    child: Child,
    group: Option<Group>,
}

impl Supervised {
    pub fn start(command: Command) -> io::Result<Supervised> {
        let child = Child::dependent(command)?;
        let group = child.group();
        Ok(Supervised { child, group })
    }

    pub async fn next_event(&mut self) -> io::Result<Event> {
        self.child.wait().await.map(Event::Ended)
    }

    #[must_use]
    pub fn orphans(&self) -> Vec<u32> {
        Vec::new()
    }

    pub fn follow_listener(&mut self, _: &[u16]) -> Option<u32> {
        None
    }

    pub async fn stop(&mut self, _: StopSignal, _: &[u16]) -> io::Result<ExitStatus> {
        self.kill().await
    }

    pub async fn kill(&mut self) -> io::Result<ExitStatus> {
        // This fails only if the programs have just ended.
        let _ = self.group.as_ref().map(Group::kill);
        self.child.wait().await
    }
}
