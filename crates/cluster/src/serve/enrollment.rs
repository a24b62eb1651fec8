//! The methods that an agent may call before it has a certificate. `agent::trust::enrollment` answers Consul's two.
//!
//! Invariants: such a caller reaches no other method and no other datacenter.

use bytes::Bytes;
use wire::msgpack;
use wire::rpc::Fault;

use super::Dispatcher;
use super::dispatch::options_of;
use crate::Error;
use crate::features::member::Enroll;
use crate::route::endpoint::Endpoint as _;
use crate::rpc::{AUTO_CONFIG, AUTO_ENCRYPT, unreadable};

impl Dispatcher {
    pub(super) async fn answer_enrollment(
        self,
        method: String,
        args: Bytes,
        shown: Option<Bytes>,
    ) -> Result<Vec<u8>, Fault> {
        if let Some(certificate) = shown.filter(|_| method == Enroll::SPEC.name) {
            let request = msgpack::from_slice(&args).map_err(|error| unreadable(&error))?;
            let answer = self.features.joins.enroll(request, certificate).await?;
            return Ok(msgpack::to_vec(&answer).map_err(Error::other)?);
        }
        if method != AUTO_ENCRYPT.name && method != AUTO_CONFIG.name {
            return Err(format!("rpc: can't find service {method}").into());
        }
        let (theirs, ours) = (options_of(&args).datacenter, &*self.features.server.config().datacenter);
        if !theirs.is_empty() && theirs != ours {
            return Err(format!(
                "mismatched datacenter (client_dc='{theirs}' server_dc='{ours}'); check client has same datacenter set \
                 as servers"
            )
            .into());
        }
        if method == AUTO_ENCRYPT.name && self.features.server.relays() {
            // Compat: Consul has this method only on connections without a client certificate.
            let leader = self.features.server.await_relay_leader().await.ok_or(Error::NoLeader)?;
            return Ok(self.features.server.client().pool.enroll(leader, &method, &args).await?.into());
        }
        self.answer(&method, args).await
    }
}
