//! The servers of Consul's Raft cluster, and their majorities.

use serde::{Deserialize, Serialize};
use wire::archive::{self, Server};
use wire::msgpack;

const VOTER: i64 = 0;
const NON_VOTER: i64 = 1;

/// A server's node ID and RPC address.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Identity {
    #[serde(rename = "ID")]
    pub id: String,
    pub address: String,
}

/// A configuration takes effect when its entry is appended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Configuration {
    /// The index of its entry.
    pub index: u64,
    pub servers: Vec<Server>,
}

impl Configuration {
    /// Each server comes with whether it votes.
    pub fn new(index: u64, servers: impl IntoIterator<Item = (Identity, bool)>) -> Self {
        let server =
            |(Identity { id, address }, votes)| Server { suffrage: if votes { VOTER } else { NON_VOTER }, id, address };
        Configuration { index, servers: servers.into_iter().map(server).collect() }
    }

    pub fn decode(index: u64, data: &[u8]) -> Result<Self, msgpack::Error> {
        Ok(Configuration { index, servers: msgpack::from_slice::<archive::Configuration>(data)?.servers })
    }

    /// The data of its entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        msgpack::to_vec(&archive::Configuration { servers: self.servers.clone() }).expect("texts can be encoded")
    }

    /// Each server, with whether it votes.
    pub fn members(&self) -> impl Iterator<Item = (Identity, bool)> + '_ {
        let identity = |server: &Server| Identity { id: server.id.clone(), address: server.address.clone() };
        self.servers.iter().map(move |server| (identity(server), server.suffrage == VOTER))
    }

    pub fn voters(&self) -> impl Iterator<Item = &str> {
        self.servers.iter().filter(|server| server.suffrage == VOTER).map(|server| &*server.id)
    }

    #[must_use]
    pub fn votes(&self, id: &str) -> bool {
        self.voters().any(|voter| voter == id)
    }

    #[must_use]
    pub fn has_sole_voter(&self, id: &str) -> bool {
        self.voters().eq([id])
    }

    /// The highest value that a majority of the voters has reached.
    pub fn reached_by_majority<T: Ord + Default>(&self, value: impl Fn(&str) -> T) -> T {
        let mut values: Vec<T> = self.voters().map(value).collect();
        values.sort();
        let minority = values.len().saturating_sub(1) / 2;
        values.into_iter().nth(minority).unwrap_or_default()
    }
}
