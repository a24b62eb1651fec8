//! Creates a new cluster (`bootstrap_expect`): sends the requests that [`replica::founding`] decides on.
//!
//! Invariants: only one attempt runs at a time, so a promise to this server always refers to its latest attempt.

use replica::Peer;
use replica::founding::{Attempt, BootstrapOutcome, BootstrapRequest, BootstrapStatus, Promise, Step};
use tokio::sync::oneshot;

use crate::transport::{ask, ask_by_id};
use crate::{Error, Request, Server};

impl Server {
    /// This server's current bootstrap status.
    fn standing(&self) -> BootstrapStatus {
        BootstrapStatus::of(&self.shared.position.borrow().configuration)
    }

    /// Tries to bootstrap a cluster from `servers` (node id and RPC address), which includes this server.
    pub async fn try_bootstrap_cluster(&self, servers: Vec<(String, String)>) -> Result<BootstrapOutcome, Error> {
        let _one = self.shared.founding.lock().await;
        let config = &self.shared.config;
        let mut attempt = Attempt::new(&config.node_id, servers, rand::random());
        loop {
            let answer = match attempt.step() {
                Step::Ask { id, wish, .. } if id == config.node_id => self.grant(wish).await,
                Step::Ask { id, address, wish } => ask_by_id(config, &id, &address, wish).await,
                Step::Found(configuration) => {
                    let (answer, done) = oneshot::channel();
                    self.inbox.send(Request::Found { configuration, answer })?;
                    self.await_answer(done).await.and_then(|done| done).map(|()| self.standing())
                }
                Step::Over(founding) => return Ok(founding),
            };
            attempt.told(answer.map_err(|error| error.to_string()));
        }
    }

    /// Releases the server at this address from its promise, if the founder has joined this cluster instead. Compat:
    /// older releases cannot tell the founder from a random id, so they would wait for ever.
    pub(crate) async fn release_if_abandoned(&self, address: &str, promise: Promise) {
        let config = &self.shared.config;
        let Some(founder) = self.raft_configuration().into_iter().find(|server| promise.is_to(&server.id)) else {
            return;
        };

        let status = ask(config, &founder.address, BootstrapRequest::BootstrapStatus).await;
        if status.is_ok_and(|status| status.cluster == self.standing().cluster && !status.stands_by(promise)) {
            // The leader asks again as long as the server is not admitted.
            let _ = ask(config, address, BootstrapRequest::Release(promise)).await;
        }
    }

    /// If this empty server has bootstrapped and that one has a cluster, this one joins it.
    pub async fn meet_older_server(&self, peer: Peer) {
        let status = ask(&self.shared.config, &peer.address, BootstrapRequest::BootstrapStatus).await;

        if let Ok(BootstrapStatus { is_member: true, cluster, .. }) = status {
            self.inbox.offer(Request::OlderServer { peer, cluster });
        }
    }

    /// Grants a bootstrap request if possible, and returns this server's resulting status.
    async fn grant(&self, wish: BootstrapRequest) -> Result<BootstrapStatus, Error> {
        if wish != BootstrapRequest::BootstrapStatus {
            let (answer, done) = oneshot::channel();
            self.inbox.send(Request::Promise { wish, answer })?;
            self.await_answer(done).await??;
        }
        Ok(self.standing())
    }
}
