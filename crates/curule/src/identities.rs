//! The certificates and keys of this agent, and how it verifies others.

use std::sync::Arc;

use agent::trust::enrollment::Enrollment;
use agent::trust::member::{Membership, Stored};
use config::runtime::Runtime;
use net::grpc::server::Acceptors;
use net::tls::enrolled::{IssuedIdentity, MeshRoots, Part};
use net::tls::members::Members;
use net::tls::rpc::Policy;
use net::tls::server::Acceptor;

use crate::{enrollment, files, member};

pub(crate) struct Identities {
    /// `None` without a certificate.
    pub https: Option<Acceptor>,
    /// The certificate of `https` with `cluster.https`. The server renews it.
    pub managed_https: IssuedIdentity,
    pub grpc: Acceptors,
    /// The certificate of `grpc.for_peers`. The server renews it.
    pub shown_to_peers: IssuedIdentity,
    pub internal_rpc: Policy,
    /// Set once this agent has its certificate from the servers.
    pub enrollment: Option<Arc<Enrollment>>,
    /// The same in a managed cluster, with what was stored at the start.
    pub member: Option<(Arc<Membership>, Arc<Stored>)>,
}

impl Identities {
    pub(crate) fn load(runtime: &Runtime) -> Result<Self, String> {
        let part = if runtime.is_managed() {
            Part::Member(Members::default())
        } else if runtime.is_enrolled() {
            Part::Client { identity: IssuedIdentity::default(), authorities: String::new() }
        } else if runtime.enrolls_agents() {
            Part::Server(MeshRoots::default())
        } else {
            Part::None
        };
        let shown_to_peers = IssuedIdentity::default();
        let managed_https = IssuedIdentity::default();
        Ok(Identities {
            enrollment: None,
            member: None,
            https: files::https(runtime, &part, &managed_https)?,
            managed_https,
            internal_rpc: files::internal_rpc(runtime, &part)?,
            grpc: Acceptors {
                configured: files::grpc(runtime, &part)?,
                for_peers: files::for_peers(runtime, &shown_to_peers)?,
            },
            shown_to_peers,
        })
    }

    /// Gets a certificate from the servers, if the configuration says so.
    pub(crate) async fn enroll(&mut self, runtime: &Runtime, node_id: &str) -> Result<(), String> {
        match self.internal_rpc.part() {
            Part::Client { identity, .. } => {
                let obtain = enrollment::obtain(runtime, node_id, self.internal_rpc.clone(), identity);
                self.enrollment = Some(Arc::new(Box::pin(obtain).await?));
            }
            Part::Member(tls) => {
                let membership = Arc::new(Box::pin(member::open(runtime, node_id, tls)).await?);
                let at_start = membership.stored();
                self.member = Some((membership, at_start));
            }
            Part::Server(_) | Part::None => {}
        }
        Ok(())
    }

    /// Reads the files again; new connections use them. If a file cannot be read, nothing changes.
    pub(crate) fn reload(&self, runtime: &Runtime) -> Result<(), String> {
        let mut part = self.internal_rpc.part();
        if let (Part::Client { authorities, .. }, Some(enrollment)) = (&mut part, &self.enrollment) {
            *authorities = enrollment.authorities();
        }
        let internal_rpc = files::internal_rpc(runtime, &part)?;
        for (current, new) in [
            (&self.https, files::https(runtime, &part, &self.managed_https)?),
            (&self.grpc.configured, files::grpc(runtime, &part)?),
            (&self.grpc.for_peers, files::for_peers(runtime, &self.shown_to_peers)?),
        ] {
            if let (Some(current), Some(new)) = (current, new) {
                current.follow(&new);
            }
        }
        self.internal_rpc.follow(&internal_rpc);
        Ok(())
    }
}
