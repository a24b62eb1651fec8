//! The accepting side of a stream.
//!
//! Invariants: nothing is sent or stored before the dialer has shown its secret.

use std::sync::Arc;
use std::time::Duration;

use acl::AllowAll;
use futures_util::{StreamExt as _, stream};
use net::grpc::{Messages, Method, Port};
use state::Level;
use state::peering::{Peering, PeeringCommand, Phase, SecretChange, SecretPair};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Status, Streaming};

use super::Peerings;
use super::message::{Frame, Open, Payload, STREAM};
use super::session::{self, Outbox, Session};
use crate::MethodSpec;

const SPEC: MethodSpec = MethodSpec::read(STREAM, Level::FIRST).without_token();
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// For the names with which a dialer describes itself.
const REMOTE_BYTES_MAX: usize = 1024;

pub(crate) fn stream_method(peerings: &Arc<Peerings>) -> Method {
    let peerings = Arc::clone(peerings);
    Method::streaming(STREAM, Port::Peering, move |request| serve(Arc::clone(&peerings), request))
}

fn serve(peerings: Arc<Peerings>, request: Request<Streaming<Frame>>) -> Messages<Frame> {
    let (outbox, frames) = session::outbox();
    let running = AbortOnDropHandle::new(tokio::spawn(async move {
        peerings.server.admit_grpc(&SPEC, &request)?;
        accept(peerings, request.into_inner(), outbox).await
    }));
    // The frames end when the task does. Its error is the status of the call.
    let end = stream::once(running).filter_map(async |ended| ended.ok()?.err().map(Err));
    frames.map(Ok).chain(end).boxed()
}

async fn accept(peerings: Arc<Peerings>, mut incoming: Streaming<Frame>, outbox: Outbox) -> Result<(), Status> {
    peerings.require_peering()?;
    if !peerings.server.is_leader() {
        return Err(Status::failed_precondition("cannot establish a peering stream on a follower node"));
    }
    let first = timeout(OPEN_TIMEOUT, incoming.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("the first message did not arrive"))??;
    let Some(Payload::Open(open)) = first.and_then(|frame| frame.payload) else {
        return Err(Status::invalid_argument("first message when initiating a peering must be: Open"));
    };
    let stored = peerings.server.state().peering_by_id(&open.peering_id).filter(|peering| !peering.dials()).cloned();
    let peering = stored.ok_or_else(|| Status::invalid_argument("initial subscription for unknown PeerID"))?;
    if !peering.is_active() {
        if peering.phase() == Phase::Deleting {
            outbox.send(Payload::Terminated(())).await?;
        }
        return Err(Status::aborted("peering is marked as deleted"));
    }
    peerings.check_secret(open).await?;
    Session::new(peerings, Arc::clone(&peering), outbox).run(None, incoming).await
}

impl Peerings {
    /// A pending secret becomes the active one.
    async fn check_secret(&self, open: Open) -> Result<(), Status> {
        let _changing = self.changing.lock().await;
        let (state, wrong) = (self.server.state(), || Status::permission_denied("invalid peering stream secret"));
        let stored = state.peering_by_id(&open.peering_id).zip(state.peering_secrets(&open.peering_id));
        let (peering, secrets) = stored.ok_or_else(wrong)?;
        if secrets.active().is_some_and(|active| active.matches(&open.secret)) {
            return Ok(());
        }
        if !secrets.is_pending(&open.secret) {
            return Err(wrong());
        }
        let remote = open.remote.filter(|remote| prost::Message::encoded_len(remote) <= REMOTE_BYTES_MAX);
        let promotion = Some(SecretChange::Promote(SecretPair::one(&open.secret)));
        let command = PeeringCommand::write(Peering { remote, ..Peering::clone(peering) }, promotion);
        drop(state);
        self.server.write(command, &AllowAll).await?;
        Ok(())
    }
}
