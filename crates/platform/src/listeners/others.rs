//! These systems can only list all connections, which costs too much.

use std::io;
use std::net::SocketAddr;

use crate::Feature;

pub enum Listeners {}

impl Listeners {
    pub fn open() -> io::Result<Self> {
        Err(Feature::WatchingPorts.refusal())
    }

    pub fn list(&mut self) -> io::Result<Vec<SocketAddr>> {
        match *self {}
    }
}
