//! The certificates and keys of this agent, and how it verifies others.

use config::runtime::Runtime;
use net::tls::rpc::Policy;
use net::tls::server::Acceptor;

use crate::files;

pub struct Identities {
    /// `None` without a certificate.
    pub https: Option<Acceptor>,
    pub grpc: Option<Acceptor>,
    pub internal_rpc: Policy,
}

impl Identities {
    pub fn load(runtime: &Runtime) -> Result<Self, String> {
        Ok(Identities {
            https: files::https(runtime)?,
            internal_rpc: files::internal_rpc(runtime)?,
            grpc: files::grpc(runtime)?,
        })
    }

    /// Reads the files again; new connections use them. If a file cannot be read, nothing changes.
    pub fn reload(&self, runtime: &Runtime) -> Result<(), String> {
        let internal_rpc = files::internal_rpc(runtime)?;
        for (current, new) in [(&self.https, files::https(runtime)?), (&self.grpc, files::grpc(runtime)?)] {
            if let (Some(current), Some(new)) = (current, new) {
                current.follow(&new);
            }
        }
        self.internal_rpc.follow(&internal_rpc);
        Ok(())
    }
}
