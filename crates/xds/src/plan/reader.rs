//! Looks inputs up, and notes which ones were asked for.

use std::collections::BTreeSet;

use state::catalog::{CheckServiceNode, GatewayService, Proxy};
use state::config_entry::{Body, ServiceConfig};
use state::peering::TrustBundle;

use crate::input::{Content, Input, Reading, Readings};

pub(super) struct Reader<'r> {
    readings: &'r Readings,
    pub inputs: BTreeSet<Input>,
    pub is_pending: bool,
    /// The number of lookups of inputs that are missing for now. Resources that need them are left out.
    pub misses: usize,
}

/// The instances behind a cluster.
#[derive(Clone, Copy)]
pub(super) struct Instances<'r> {
    pub rows: &'r [CheckServiceNode],
    /// They could not be read, so `rows` is empty.
    pub is_unknown: bool,
    /// The servers cannot be reached, so the instances that the proxy has may be gone.
    pub is_stale: bool,
}

impl<'r> Reader<'r> {
    pub(super) fn new(readings: &'r Readings) -> Self {
        Reader { readings, inputs: BTreeSet::new(), is_pending: false, misses: 0 }
    }

    pub(super) fn get(&mut self, input: Input) -> Option<&'r Content> {
        let reading = self.readings.get(&input);
        self.inputs.insert(input);
        match reading {
            Some(Reading::Known(content) | Reading::Stale(content)) => return Some(content),
            Some(Reading::Denied | Reading::Broken) => {}
            Some(Reading::Failed) => self.misses += 1,
            Some(Reading::Pending) | None => {
                self.is_pending = true;
                self.misses += 1;
            }
        }
        None
    }

    pub(super) fn is_denied(&self, input: &Input) -> bool {
        matches!(self.readings.get(input), Some(Reading::Denied))
    }

    pub(super) fn reading(&self, input: &Input) -> Option<&'r Reading> {
        self.readings.get(input)
    }

    /// `None` only while pending: a datacenter that cannot be reached must not keep its failover targets from working.
    pub(super) fn instances(&mut self, input: Input) -> Option<Instances<'r>> {
        if let Some(reading @ (Reading::Failed | Reading::Denied)) = self.readings.get(&input) {
            self.inputs.insert(input);
            let is_unknown = *reading == Reading::Failed;
            return Some(Instances { rows: &[], is_unknown, is_stale: is_unknown });
        }
        let is_stale = matches!(self.readings.get(&input), Some(Reading::Stale(_)));
        let Content::Instances(rows) = self.get(input)? else { return None };
        Some(Instances { rows, is_unknown: false, is_stale })
    }

    /// `Some(None)` if the entry is known not to exist.
    pub(super) fn entry(&mut self, kind: &'static str, name: &str) -> Option<Option<&'r Body>> {
        let Content::Entry(entry) = self.get(Input::Entry { kind, name: name.to_owned() })? else { return None };
        Some(entry.as_ref().map(|entry| &entry.body))
    }

    pub(super) fn names(&mut self, input: Input) -> Option<&'r [String]> {
        if let Content::Names(names) = self.get(input)? { Some(names) } else { None }
    }

    /// Empty if the input is missing.
    pub(super) fn pairs(&mut self, input: Input) -> &'r [(String, String)] {
        if let Some(Content::Pairs(pairs)) = self.get(input) { pairs } else { &[] }
    }

    /// `None` while they are not known. A proxy that may not read them trusts no peer.
    pub(super) fn trust_bundles(&mut self, input: Input) -> Option<&'r [TrustBundle]> {
        let is_denied = self.is_denied(&input);
        if let Some(Content::TrustBundles(bundles)) = self.get(input) {
            Some(bundles)
        } else {
            is_denied.then_some(&[])
        }
    }

    pub(super) fn gateway_services(&mut self, gateway: &str) -> Option<&'r [GatewayService]> {
        let input = Input::GatewayServices { gateway: gateway.to_owned() };
        if let Content::GatewayServices(services) = self.get(input)? { Some(services) } else { None }
    }

    /// Adds the central defaults to a proxy of this service, and returns them.
    pub(super) fn complete(&mut self, service: &str, proxy: &mut Proxy) -> Option<&'r ServiceConfig> {
        let Content::Defaults(defaults) = self.get(defaults_of(service, proxy))? else { return None };
        let own = std::mem::take(&mut proxy.envoy_extensions);
        defaults.clone().complete(proxy);
        proxy.envoy_extensions.extend(own);
        Some(defaults)
    }
}

/// The central defaults for a proxy of this service.
pub(super) fn defaults_of(service: &str, proxy: &Proxy) -> Input {
    let services = proxy.upstreams.iter().filter(|upstream| upstream.destination_type != super::upstream::QUERY);
    Input::Defaults {
        service: service.to_owned(),
        mode: proxy.mode.clone(),
        gateway_mode: proxy.mesh_gateway.mode.clone(),
        upstreams: services
            .map(|upstream| (upstream.destination_peer.clone(), upstream.destination_name.clone()))
            .collect(),
    }
}
