//! A gateway's certificate with its private key, both in PEM (`inline-certificate`).

use acl::{Need, Resource, Secret};
use ca::{Certificate, PrivateKey};
use serde::{Deserialize, Serialize};

use super::{Meta, Rules, check_meta};

/// `structs.InlineCertificateConfigEntry`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct InlineCertificate {
    pub name: String,
    pub certificate: String,
    #[serde(with = "acl::secret::exposed")]
    pub private_key: Secret,
}

impl Rules for InlineCertificate {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_needs(&self) -> Vec<Need<'_>> {
        vec![Need::read(Resource::Mesh)]
    }

    fn write_needs(&self) -> Vec<Need<'_>> {
        vec![Need::write(Resource::Mesh)]
    }

    fn normalize(&mut self) -> Result<(), String> {
        Ok(())
    }

    fn validate(&self, meta: &Meta) -> Result<(), String> {
        check_meta(meta)?;
        let key = PrivateKey::from_pem(&self.private_key)
            .map_err(|error| format!("failed to parse private key PEM: {error}"))?;
        let certificate = Certificate::from_pem(&self.certificate)
            .map_err(|error| format!("failed to parse certificate PEM: {error}"))?;
        if key.belongs_to(&certificate) { Ok(()) } else { Err("tls: private key does not match public key".into()) }
    }
}
