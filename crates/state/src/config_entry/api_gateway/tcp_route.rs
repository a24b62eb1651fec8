//! Sends the connections of a gateway's TCP listeners to a service (`tcp-route`).

use acl::{Need, Resource};
use serde::{Deserialize, Serialize};

use super::{GATEWAY, Reference, Status, check_parents, check_service, set_default_kind};
use crate::config_entry::gateway::ServiceTls;
use crate::config_entry::service_defaults::UpstreamLimits;
use crate::config_entry::{Meta, Rules, check_meta, unset};

/// `structs.TCPRouteConfigEntry`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TcpRoute {
    pub name: String,
    pub parents: Option<Vec<Reference>>,
    pub services: Option<Vec<TcpService>>,
    pub status: Status,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TcpService {
    pub name: String,
    #[serde(rename = "TLS", skip_serializing_if = "unset")]
    pub tls: Option<ServiceTls>,
    #[serde(skip_serializing_if = "unset")]
    pub limits: Option<UpstreamLimits>,
}

impl Rules for TcpRoute {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_needs(&self) -> Vec<Need<'_>> {
        vec![Need::read(Resource::Mesh)]
    }

    fn write_needs(&self) -> Vec<Need<'_>> {
        vec![Need::write(Resource::Mesh)]
    }

    fn related(&self) -> Vec<&str> {
        self.services.iter().flatten().map(|service| service.name.as_str()).collect()
    }

    fn normalize(&mut self) -> Result<(), String> {
        set_default_kind(&mut self.parents, GATEWAY);
        Ok(())
    }

    fn validate(&self, meta: &Meta) -> Result<(), String> {
        if self.related().len() > 1 {
            return Err("tcp-route currently only supports one service".into());
        }
        check_parents(self.parents.as_deref())?;
        check_meta(meta)?;
        self.services.iter().flatten().try_for_each(|own| check_service(own.tls.as_ref(), own.limits.as_ref()))
    }
}
