//! The files in the data directory. They have Consul's layout, so that Consul and Curule can use each other's
//! directories. Consul ignores the folder `removals`.
//!
//! ```text
//! services/<sha256 of service id>       {"Token","Service","Source"}
//! checks/<sha256 of check id>           {"Check","ChkType","Token","Source"}
//! checks/state/<sha256 of check id>     {"CheckID","Output","Status","Expires"}
//! removals/<sha256 of kind and id>      {"ServiceID","CheckID","Token","IsConfigured"}
//! ```

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize};
use sha2::{Digest, Sha256};
use state::catalog::NodeService;
use state::health::HealthCheck;
use state::timeline::Cause;

use crate::check::Status;
use crate::check::definition::CheckType;
use crate::sync::Item;
use crate::{Local, Now, Source};

pub(super) const SERVICES: &str = "services";
pub(super) const CHECKS: &str = "checks";
pub(super) const STATUSES: &str = "checks/state";
pub(super) const REMOVALS: &str = "removals";

/// Consul's word for a registration over the API.
const REMOTE: &str = "remote";

/// Names a file that changes through the journal. Services come first in the order, because a check without its service is
/// ignored.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileId {
    Service(String),
    Check(String),
    Removal(Item),
}

impl FileId {
    /// The path below the data directory.
    #[must_use]
    pub fn path(&self) -> String {
        match self {
            FileId::Service(id) => path(SERVICES, id),
            FileId::Check(id) => path(CHECKS, id),
            FileId::Removal(item) => path(REMOVALS, &item.to_string()),
        }
    }
}

pub(crate) fn status_path(check_id: &str) -> String {
    path(STATUSES, check_id)
}

fn path(folder: &str, id: &str) -> String {
    format!("{folder}/{}", hex::encode(Sha256::digest(id)))
}

/// Whether a file with this name can be ours.
pub(super) fn is_hash(name: &str) -> bool {
    name.len() == 2 * Sha256::output_size() && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Content {
    Service(StoredService),
    Check(StoredCheck),
    Removal(Arc<StoredRemoval>),
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredService {
    pub token: String,
    #[serde(deserialize_with = "with_id")]
    pub service: Option<Arc<NodeService>>,
    pub source: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub locally_registered_as_sidecar: bool,
}

/// A service that has lost its ID has lost its checks too, and would pass for ever.
fn with_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Arc<NodeService>>, D::Error> {
    match Option::<Arc<NodeService>>::deserialize(deserializer)? {
        Some(service) if service.id.is_empty() => Err(serde::de::Error::missing_field("ID")),
        service => Ok(service),
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredCheck {
    pub check: Option<Arc<HealthCheck>>,
    pub chk_type: Option<Arc<CheckType>>,
    pub token: String,
    pub source: String,
}

/// A removal that has not reached the catalog. After a restart, a token that cannot read the record would not find it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredRemoval {
    /// The removed service, or the service of the removed check.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    #[serde(rename = "CheckID")]
    pub check_id: String,
    pub token: String,
    /// A configuration file has defined the record.
    pub is_configured: bool,
    /// For the service's timeline: why it was removed, and the token of the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub accessor: String,
    /// Empty unless another agent has taken the request.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub agent: String,
}

impl StoredRemoval {
    pub(crate) fn new(service_id: &str, check_id: &str, token: &str, source: Source) -> Self {
        let (service_id, check_id, token) = (service_id.to_owned(), check_id.to_owned(), token.to_owned());
        StoredRemoval {
            service_id,
            check_id,
            token,
            is_configured: source == Source::Config,
            ..StoredRemoval::default()
        }
    }

    pub(crate) fn source(&self) -> Source {
        if self.is_configured { Source::Config } else { Source::Api }
    }

    pub(crate) fn id(&self) -> &str {
        if self.check_id.is_empty() { &self.service_id } else { &self.check_id }
    }

    pub(crate) fn item(&self) -> Item {
        if self.check_id.is_empty() { Item::service(&self.service_id) } else { Item::check(&self.check_id) }
    }
}

/// The last status of a TTL check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StoredStatus {
    #[serde(rename = "CheckID")]
    pub check_id: String,
    pub output: String,
    pub status: String,
    /// Seconds since 1970.
    pub expires: i64,
}

impl StoredStatus {
    /// A status that holds for `span`.
    pub(crate) fn new(check_id: &str, status: Status, output: &str, span: Duration, now: Now) -> Self {
        StoredStatus {
            check_id: check_id.to_owned(),
            output: output.to_owned(),
            status: status.as_str().to_owned(),
            expires: now.unix_seconds.saturating_add_unsigned(span.as_secs()),
        }
    }
}

impl Local {
    /// What this file should hold. `None` if it should not exist.
    pub(crate) fn content(&self, file: &FileId) -> Option<Content> {
        Some(match file {
            FileId::Service(id) => {
                let own = self.service(id).filter(|own| own.source == Source::Api)?;
                Content::Service(StoredService {
                    token: own.token.clone(),
                    service: Some(Arc::clone(&own.written)),
                    source: REMOTE.to_owned(),
                    locally_registered_as_sidecar: own.is_sidecar,
                })
            }
            FileId::Check(id) => {
                let own = self.check(id).filter(|own| own.source == Source::Api)?;
                Content::Check(StoredCheck {
                    check: Some(Arc::clone(&own.initial)),
                    chk_type: own.definition.clone(),
                    token: own.token.clone(),
                    source: if own.definition.is_some() { REMOTE } else { "" }.to_owned(),
                })
            }
            FileId::Removal(item) => {
                Content::Removal(self.removed.get(item).filter(|_| self.settings.has_acls)?.clone())
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, FileId, Now, Status, StoredService, StoredStatus};

    #[test]
    fn service_without_its_id_is_damaged() {
        let read = |text: &str| wire::json::from_slice::<StoredService>(text.as_bytes(), wire::json::Options::LENIENT);
        assert!(read(r#"{"Service": {"ID": "web-1", "Service": "web"}}"#).is_ok());
        assert!(read(r#"{"Service": {"IT": "web-1", "Service": "web"}}"#).is_err());
    }

    #[test]
    fn names_and_statuses_are_as_in_consul() {
        let hash = "2e7d2c03a9507ae265ecf5b5356885a53393a2029d241394997265a1a25aefc6";
        assert_eq!(FileId::Check("c".into()).path(), format!("checks/{hash}"));
        let status = StoredStatus::new("c", Status::Passing, "o", Duration::from_secs(5), Now::default());
        let text = wire::json::to_string(&status).unwrap();
        assert_eq!(text, r#"{"CheckID":"c","Output":"o","Status":"passing","Expires":5}"#);
    }
}
