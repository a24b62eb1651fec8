//! What a server tells a peer about itself on a new connection. Its replica's thread is not involved.

use std::io;
use std::sync::atomic::Ordering;

use net::rpc::Dialer;
use replica::TermEnd;
use serde::{Deserialize, Serialize};

use super::{CONNECT_WAIT, GREETING_MAX, Handshake, exchange, read_frame, within};
use crate::Shared;

/// It follows the bootstrap status in the answer to [`super::Purpose::Ask`]. Older releases send none.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Introduction {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) cluster: u64,
    pub(super) address: String,
    pub(super) is_current: bool,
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
            term_end: shared.stats.load().term_end,
        }
    }

    pub(super) async fn ask(address: &str, dialer: &Dialer) -> io::Result<Self> {
        let asking = async {
            let (mut stream, mut bytes) = exchange(address, &Handshake::question(), dialer).await?;
            read_frame(&mut stream, &mut bytes, GREETING_MAX).await?;
            wire::msgpack::from_slice(&bytes).map_err(io::Error::other)
        };
        within(CONNECT_WAIT, asking).await
    }
}
