//! RPC methods for this agent and its pools: events, keys, coordinates and streaming watches.
//!
//! Not here: methods that access the state (`cluster::rpc`).

use acl::{Need, Resource};
use cluster::Error;
use cluster::rpc::{Call, HandledBy, Method};
use gossip::serf::consul;
use serde::{Deserialize, Serialize};
use state::kv::Octets;
use wire::rpc::Empty;

use crate::Agent;
use crate::datacenters::DatacenterMap;
use crate::operator::answer_keyring;

impl Agent {
    /// The methods that this agent serves in addition to those in `cluster::rpc`.
    #[must_use]
    pub fn rpc_methods(&self) -> Vec<Method> {
        vec![
            self.method("Catalog.ListDatacenters", HandledBy::AnyServer, list_datacenters),
            self.method("Coordinate.ListDatacenters", HandledBy::AnyServer, datacenter_maps),
            self.method("Coordinate.Update", HandledBy::Leader, update_coordinate),
            self.method(crate::streams::METHOD, HandledBy::AnyServer, crate::streams::answer),
            self.method("Internal.EventFire", HandledBy::AnyServer, fire_event),
            self.method("Internal.KeyringOperation", HandledBy::AnyServer, answer_keyring),
        ]
    }

    fn method<A, F>(&self, name: &'static str, by: HandledBy, answer: fn(Agent, Call) -> F) -> Method
    where
        A: Serialize + 'static,
        F: Future<Output = Result<A, Error>> + Send + 'static,
    {
        let agent = self.clone();
        Method::new(name, by, move |call| answer(agent.clone(), call))
    }
}

/// `structs.EventFireRequest`; the payload is encoded already.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct EventFire {
    pub name: String,
    pub payload: Octets,
}

async fn list_datacenters(agent: Agent, _call: Call) -> Result<Vec<String>, Error> {
    Ok(agent.own_datacenters().await)
}

async fn datacenter_maps(agent: Agent, _call: Call) -> Result<Vec<DatacenterMap>, Error> {
    Ok(agent.own_datacenter_maps().await)
}

async fn update_coordinate(agent: Agent, call: Call) -> Result<Empty, Error> {
    agent.cluster().update_coordinate(call.read()?, &*call.may()?).await?;
    Ok(Empty {})
}

async fn fire_event(agent: Agent, call: Call) -> Result<Empty, Error> {
    let EventFire { name, payload } = call.read()?;
    call.may()?.require(Need::write(Resource::Event(&name))).map_err(state::Error::from)?;
    agent.gossip_event(consul::event_name(&name), payload.0).await.map_err(Error::Other)?;
    Ok(Empty {})
}
