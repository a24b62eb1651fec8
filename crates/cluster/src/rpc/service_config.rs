//! The central defaults of a proxy on the wire. Before Consul 1.15, upstreams have other fields in both directions.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use state::catalog::CompoundName;
use state::config_entry::{ConfigEntryResolveServiceConfig, ServiceConfig, UpstreamName};
use wire::msgpack::{self, Error, RawValue};

use super::{Fields, Recipient, RpcQuery};

/// `structs.ServiceID`
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UpstreamId {
    #[serde(rename = "ID")]
    id: String,
}

impl UpstreamId {
    /// `None` for the service of a peer.
    fn of(name: &UpstreamName) -> Option<Self> {
        name.peer.is_empty().then(|| UpstreamId { id: name.service_name.name.clone() })
    }

    fn into_name(self) -> UpstreamName {
        UpstreamName { service_name: CompoundName { name: self.id }, peer: String::new() }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row<U> {
    upstream: U,
    config: RawValue,
}

/// The response is a regular map, wrapped in a byte string.
impl RpcQuery for ConfigEntryResolveServiceConfig {
    fn pack_arguments(&self) -> Result<Vec<u8>, Error> {
        // Consul 1.15 knows both fields and prefers the old one, which cannot name a peer.
        let ids: Option<Vec<UpstreamId>> = self.upstream_service_names.iter().map(UpstreamId::of).collect();
        Fields::all(self)?.and(Fields::of("UpstreamIDs", &ids)?).encode()
    }

    fn unpack_arguments(args: &[u8]) -> Result<Self, Error> {
        let mut query: Self = msgpack::from_slice(args)?;
        if query.upstream_service_names.is_empty() {
            let ids: Vec<UpstreamId> = Fields::decode(args)?.get("UpstreamIDs")?;
            query.upstream_service_names = ids.into_iter().map(UpstreamId::into_name).collect();
        }
        Ok(query)
    }

    fn pack(&self, answer: Self::Answer) -> Result<Fields, Error> {
        Fields::all(&answer)
    }

    fn pack_for(&self, answer: Self::Answer, call: &Recipient<'_>) -> Result<Fields, Error> {
        let mut fields = self.pack(answer)?;
        if Fields::decode(call.args)?.has("UpstreamServiceNames") {
            return Ok(fields);
        }
        let rows: Vec<Row<UpstreamName>> = fields.take("UpstreamConfigs")?;
        let rows = rows
            .into_iter()
            .filter_map(|row| Some(Row { upstream: UpstreamId::of(&row.upstream)?, config: row.config }));
        Ok(fields.and(Fields::of("UpstreamIDConfigs", &rows.collect::<Vec<_>>())?))
    }

    fn unpack(&self, fields: &Fields) -> Result<ServiceConfig, Error> {
        let rows: Vec<Row<UpstreamId>> = fields.get("UpstreamIDConfigs")?;
        if rows.is_empty() {
            return fields.read();
        }
        let rows = rows.into_iter().map(|row| Row { upstream: row.upstream.into_name(), config: row.config });
        fields.clone().and(Fields::of("UpstreamConfigs", &rows.collect::<Vec<_>>())?).read()
    }

    fn seal(&self, fields: Fields) -> Result<Vec<u8>, Error> {
        msgpack::to_vec(&Bytes::from(fields.encode()?))
    }

    fn open(&self, body: &[u8]) -> Result<Fields, Error> {
        Fields::decode(&msgpack::from_slice::<Bytes>(body)?)
    }
}
