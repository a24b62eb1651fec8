//! RPC methods for this agent and its pools: events, keys, datacenters, streaming watches and `doctor`.
//!
//! Not here: methods that access the state (`cluster::serve`).

use acl::{Need, Resource};
use cluster::rpc::LIST_DATACENTERS;
use cluster::serve::{Call, Method};
use cluster::{Error, MethodSpec};
use gossip::serf::consul;
use serde::{Deserialize, Serialize};
use state::Level;
use state::kv::Octets;
use wire::rpc::Empty;

use crate::Agent;
use crate::features::checkup::{CLOCK, DOCTOR, EXAMINE, answer_clock, answer_doctor, answer_examine};
use crate::features::operator::{KEYRING, answer_keyring};
use crate::pool::datacenters::{DATACENTER_MAPS, DatacenterMap};

pub(crate) const FIRE_EVENT: MethodSpec = MethodSpec::write("Internal.EventFire", Level::FIRST).on_any_server();

impl Agent {
    /// The methods that this agent serves in addition to those in `cluster::serve`.
    #[must_use]
    pub fn rpc_methods(&self) -> Vec<Method> {
        vec![
            self.method(&LIST_DATACENTERS, list_datacenters),
            self.method(&DATACENTER_MAPS, datacenter_maps),
            self.method(&crate::features::streams::WATCH, crate::features::streams::answer),
            self.method(&FIRE_EVENT, fire_event),
            self.method(&KEYRING, answer_keyring),
            self.method(&CLOCK, answer_clock),
            self.method(&EXAMINE, answer_examine),
            self.method(&DOCTOR, answer_doctor),
        ]
    }

    fn method<A, F>(&self, spec: &'static MethodSpec, answer: fn(Agent, Call) -> F) -> Method
    where
        A: Serialize + 'static,
        F: Future<Output = Result<A, Error>> + Send + 'static,
    {
        let agent = self.clone();
        Method::new(spec, move |call| answer(agent.clone(), call))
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

async fn fire_event(agent: Agent, call: Call) -> Result<Empty, Error> {
    let EventFire { name, payload } = call.read()?;
    call.may.require(Need::write(Resource::Event(&name))).map_err(state::Error::from)?;
    agent.gossip_event(consul::event_name(&name), payload.0).await.map_err(Error::Other)?;
    Ok(Empty {})
}
