//! The certificates and keys of this agent, and how it verifies others.

use std::sync::Arc;

use agent::enrollment::Enrollment;
use config::runtime::Runtime;
use net::tls::enrolled::{IssuedIdentity, MeshRoots, Part};
use net::tls::rpc::Policy;
use net::tls::server::Acceptor;

use crate::{enrollment, files};

pub(crate) struct Identities {
    /// `None` without a certificate.
    pub https: Option<Acceptor>,
    pub grpc: Option<Acceptor>,
    pub internal_rpc: Policy,
    /// Set once this agent has its certificate from the servers.
    pub enrollment: Option<Arc<Enrollment>>,
}

impl Identities {
    pub(crate) fn load(runtime: &Runtime) -> Result<Self, String> {
        let part = if runtime.is_enrolled() {
            Part::Client { identity: IssuedIdentity::default(), authorities: String::new() }
        } else if runtime.enrolls_agents() {
            Part::Server(MeshRoots::default())
        } else {
            Part::None
        };
        Ok(Identities {
            enrollment: None,
            https: files::https(runtime, &part)?,
            internal_rpc: files::internal_rpc(runtime, &part)?,
            grpc: files::grpc(runtime, &part)?,
        })
    }

    /// Gets a certificate from the servers, if the configuration says so.
    pub(crate) async fn enroll(&mut self, runtime: &Runtime, node_id: &str) -> Result<(), String> {
        if let Part::Client { identity, .. } = self.internal_rpc.part() {
            let obtain = enrollment::obtain(runtime, node_id, self.internal_rpc.clone(), identity);
            self.enrollment = Some(Arc::new(Box::pin(obtain).await?));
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
        for (current, new) in [(&self.https, files::https(runtime, &part)?), (&self.grpc, files::grpc(runtime, &part)?)]
        {
            if let (Some(current), Some(new)) = (current, new) {
                current.follow(&new);
            }
        }
        self.internal_rpc.follow(&internal_rpc);
        Ok(())
    }
}
