//! The proxy's leaf certificate and the mesh's roots, kept current.

use cli::client::{Client, Path};
use net::tls::mesh::MeshTls;
use serde::Deserialize;
use tokio::sync::watch;

use super::follow::Followed;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Roots {
    roots: Vec<Root>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Root {
    root_cert: String,
}

#[derive(Deserialize)]
struct Leaf {
    #[serde(rename = "CertPEM")]
    chain: String,
    #[serde(rename = "PrivateKeyPEM", with = "acl::secret::exposed")]
    key: acl::Secret,
}

pub(super) struct Identity(watch::Receiver<MeshTls>);

impl Identity {
    /// Returns with the first certificate, and follows renewals and rotations in the background.
    pub(super) async fn follow(client: &Client, service: &str) -> Result<Self, String> {
        let mut leaves = Followed::new(client, Path::to("/v1/agent/connect/ca/leaf/", service));
        let mut all_roots = Followed::new(client, "/v1/agent/connect/ca/roots".into());
        let (mut leaf, mut roots) = (leaves.first().await?, all_roots.first().await?);
        let (sender, current) = watch::channel(configure(&roots, &leaf)?);
        tokio::spawn(async move {
            while !sender.is_closed() {
                tokio::select! {
                    new = leaves.next() => leaf = new,
                    new = all_roots.next() => roots = new,
                }
                match configure(&roots, &leaf) {
                    Ok(tls) => drop(sender.send_replace(tls)),
                    Err(error) => tracing::error!(target: "proxy", error, "keeping the previous certificates"),
                }
            }
        });
        Ok(Identity(current))
    }

    pub(super) fn tls(&self) -> MeshTls {
        self.0.borrow().clone()
    }
}

fn configure(roots: &Roots, leaf: &Leaf) -> Result<MeshTls, String> {
    let roots: Vec<&str> = roots.roots.iter().map(|root| root.root_cert.as_str()).collect();
    MeshTls::new(&roots.join("\n"), &leaf.chain, leaf.key.expose()).map_err(|error| error.to_string())
}

/// The SPIFFE ID and the serial number of a peer's certificate.
pub(super) fn identify(der: &[u8]) -> Result<(String, String), String> {
    let certificate = ca::Certificate::from_der(der).map_err(|error| error.to_string())?;
    match certificate.uris.as_slice() {
        [uri] => Ok((uri.clone(), certificate.serial_number())),
        uris => Err(format!("the peer's certificate has {} URIs instead of one", uris.len())),
    }
}
