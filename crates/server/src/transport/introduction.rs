//! What a server tells a peer about itself on a new connection. Its replica's thread is not involved.

use std::io;
use std::sync::atomic::Ordering;

use futures_util::future::join_all;
use net::rpc::Dialer;
use replica::{Occupant, Search, TermEnd};
use serde::{Deserialize, Serialize};

use super::{CONNECT_WAIT, GREETING_MAX, Handshake, RaftReceiver, exchange, read_frame, within};
use crate::{Request, Shared};

/// It follows the bootstrap status in the answer to a bootstrap request. Older releases send none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Introduction {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) cluster: u64,
    pub(super) address: String,
    pub(super) is_current: bool,
    /// It has led or had a leader since it started.
    pub(crate) has_served: bool,
    /// It has found its original, and does not count for its node ID.
    pub(crate) is_copy: bool,
    pub(super) term_end: TermEnd,
}

impl Introduction {
    pub(crate) fn of(shared: &Shared) -> Self {
        let position = shared.position.borrow();
        Introduction {
            id: shared.config.node_id.clone(),
            cluster: position.configuration.cluster,
            address: shared.config.address.clone(),
            is_current: position.leader.is_some() && shared.has_caught_up.load(Ordering::Acquire),
            has_served: position.identity.has_served,
            is_copy: position.identity.is_copy,
            term_end: shared.stats.load().term_end,
        }
    }

    pub(crate) async fn ask(address: &str, dialer: &Dialer) -> io::Result<Self> {
        Ok(within(CONNECT_WAIT, Self::exchange(address, &Handshake::question(), dialer)).await?.1)
    }

    /// Sends a bootstrap request. Returns the encoded status, and the introduction that follows it.
    pub(super) async fn exchange(address: &str, greeting: &Handshake, dialer: &Dialer) -> io::Result<(Vec<u8>, Self)> {
        let (mut stream, status) = exchange(address, greeting, dialer).await?;

        let mut bytes = Vec::new();
        let introduction = match read_frame(&mut stream, &mut bytes, GREETING_MAX).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Introduction::default(),
            read => read.and_then(|()| wire::msgpack::from_slice(&bytes).map_err(io::Error::other))?,
        };
        Ok((status, introduction))
    }
}

impl RaftReceiver {
    /// Asks each address of a search who is there.
    pub(crate) async fn search(self, search: Search) {
        let occupant = async |address: &String| {
            let Introduction { id, address, cluster, is_current, .. } =
                Introduction::ask(address, &self.dialer).await.ok().filter(|it| !it.is_copy)?;
            Some(Occupant { id, address, cluster, is_current })
        };

        let occupants = join_all(search.addresses.iter().map(occupant)).await;
        self.inbox.force_send(Request::Searched { search, occupants });
    }
}
