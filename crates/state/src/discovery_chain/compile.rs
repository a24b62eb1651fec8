//! Follows routers, splitters and resolvers from a service to its targets.
//!
//! Invariants: each node is built once, so the work grows with the number of entries, not of paths.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use go::{Case as _, quote};
use wire::duration::GoDuration;

use super::{Chain, ChainRoute, ChainSplit, DEFAULT, Failover, Node, NodeType, Overrides, Resolver, Target};
use crate::config_entry::proxy_defaults::GLOBAL;
use crate::config_entry::service_router::{HttpMatch, Route, RouteDestination, RouteMatch};
use crate::config_entry::{Body, Entry, ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter, is_http};

/// The maximum number of splitters in a row.
const SPLITTERS_MAX: usize = 128;
const CONNECT_TIMEOUT_DEFAULT: GoDuration = GoDuration(5_000_000_000);

/// The config entries that a chain is compiled from: the stored ones, or those that a write would leave.
pub(crate) trait Entries<'a> {
    fn entry(&mut self, kind: &'static str, name: &str) -> Option<&'a Entry>;

    fn proxy_defaults(&mut self) -> Option<&'a ProxyDefaults> {
        let Body::ProxyDefaults(defaults) = &self.entry("proxy-defaults", GLOBAL)?.body else { return None };
        Some(defaults)
    }

    fn service_defaults(&mut self, service: &str) -> Option<&'a ServiceDefaults> {
        let Body::ServiceDefaults(defaults) = &self.entry("service-defaults", service)?.body else { return None };
        Some(defaults)
    }

    /// The protocol of a service, from its own defaults or those of all proxies.
    fn protocol(&mut self, service: &str) -> String {
        let protocol = match self.service_defaults(service) {
            Some(defaults) => defaults.protocol.clone(),
            None => self.proxy_defaults().and_then(|defaults| defaults.protocol().ok()).unwrap_or_default(),
        };
        or(&protocol, "tcp").lower_case()
    }
}

/// Where a chain is used.
pub(crate) struct Scope<'a> {
    pub datacenter: &'a str,
    pub trust_domain: &'a str,
    pub overrides: Overrides,
    /// See [`crate::Rule::PeerTargetsHaveNoSubset`].
    pub keeps_subset_for_peers: bool,
}

impl Scope<'_> {
    /// For a chain that is compiled only to find errors. Compat: their texts name `dc1` in every datacenter.
    pub(crate) fn for_validation() -> Self {
        Scope { datacenter: "dc1", trust_domain: "", overrides: Overrides::default(), keeps_subset_for_peers: false }
    }
}

/// The chain of a service, or why its entries contradict each other. Splits may still lead to splitters.
pub(crate) fn compile(entries: &mut dyn Entries<'_>, service: &str, scope: &Scope<'_>) -> Result<Chain, String> {
    if service.is_empty() {
        return Err("serviceName is required".into());
    }
    let chain = Chain {
        service_name: service.into(),
        namespace: DEFAULT.into(),
        partition: DEFAULT.into(),
        datacenter: scope.datacenter.into(),
        ..Chain::default()
    };
    let mut compiler = Compiler { entries, scope, chain, effective: Overrides::default() };
    compiler.chain.start_node = match compiler.http_entry("service-router", service) {
        Some(Body::ServiceRouter(router)) => compiler.add_router(router)?,
        _ => compiler.add_service(service, "", 0)?,
    };
    compiler.check_cycles()?;
    compiler.finish()
}

/// The services whose chains cannot be compiled from these entries, each with the reason.
#[must_use]
pub fn broken_chains(entries: &[Entry]) -> BTreeMap<&str, String> {
    struct Listed<'a>(BTreeMap<(&'static str, String), &'a Entry>);

    impl<'a> Entries<'a> for Listed<'a> {
        fn entry(&mut self, kind: &'static str, name: &str) -> Option<&'a Entry> {
            self.0.get(&(kind, name.lower_case())).copied()
        }
    }

    let mut listed = Listed(entries.iter().map(|entry| ((entry.kind(), entry.name().lower_case()), entry)).collect());
    let starts = entries
        .iter()
        .filter(|entry| matches!(entry.kind(), "service-router" | "service-splitter" | "service-resolver"));
    let mut error_of = |service| {
        compile(&mut listed, service, &Scope::for_validation())
            .and_then(|mut chain| super::flatten::flatten(&mut chain))
            .err()
    };
    starts.filter_map(|entry| Some((entry.name(), error_of(entry.name())?))).collect()
}

fn or<'a>(value: &'a str, default: &'a str) -> &'a str {
    if value.is_empty() { default } else { value }
}

/// What identifies a target. As a change to another one, an empty field keeps the old value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct TargetName {
    service: String,
    subset: String,
    datacenter: String,
    peer: String,
}

impl TargetName {
    fn new(service: &str, subset: &str, datacenter: &str, peer: &str) -> Self {
        TargetName { service: service.into(), subset: subset.into(), datacenter: datacenter.into(), peer: peer.into() }
    }

    /// `[<subset>.]<service>.<namespace>`, which ids and server names begin with.
    fn prefix(&self) -> String {
        let dot = if self.subset.is_empty() { "" } else { "." };
        format!("{}{dot}{}.{DEFAULT}", self.subset, self.service)
    }

    fn id(&self) -> String {
        match self.peer.as_str() {
            "" => format!("{}.{DEFAULT}.{}", self.prefix(), self.datacenter),
            peer => format!("{}.{DEFAULT}.external.{peer}", self.prefix()),
        }
    }

    fn changed(&self, change: &TargetName, scope: &Scope<'_>) -> Self {
        let service = or(&change.service, &self.service);
        // A subset belongs to one service of ours, and a peer has no datacenter of ours.
        let is_same = service == self.service && (change.peer.is_empty() || scope.keeps_subset_for_peers);
        let subset = or(&change.subset, if is_same { &self.subset } else { "" });
        let datacenter = if change.peer.is_empty() { or(&change.datacenter, &self.datacenter) } else { "" };
        TargetName::new(service, subset, datacenter, &change.peer)
    }
}

struct Compiler<'a, 'c> {
    entries: &'c mut dyn Entries<'a>,
    scope: &'c Scope<'c>,
    chain: Chain,
    /// The overrides that have changed something.
    effective: Overrides,
}

impl<'a> Compiler<'a, '_> {
    /// A router or splitter. They are ignored if the protocol is overridden with one that has no requests.
    fn http_entry(&mut self, kind: &'static str, service: &str) -> Option<&'a Body> {
        let (entry, protocol) = (self.entries.entry(kind, service)?, &self.scope.overrides.protocol);
        if protocol.is_empty() || is_http(protocol) {
            return Some(&entry.body);
        }
        self.effective.protocol.clone_from(protocol);
        None
    }

    fn add_router(&mut self, router: &ServiceRouter) -> Result<String, String> {
        self.check_protocol(&router.name)?;
        let own = self.chain.service_name.clone();
        let mut routes = Vec::new();
        for definition in router.routes.iter().flatten().cloned().chain([catch_all(&router.name)]) {
            let (service, subset) = match &definition.destination {
                Some(to) => (or(&to.service, &own), to.service_subset.as_str()),
                None => (own.as_str(), ""),
            };
            let next_node = self.add_service(service, subset, 0)?;
            routes.push(ChainRoute { definition, next_node });
        }
        let name = format!("{}.{DEFAULT}.{DEFAULT}", router.name);
        let key = format!("router:{name}");
        self.chain.nodes.insert(key.clone(), Node { r#type: NodeType::Router, name, routes, ..Node::default() });
        Ok(key)
    }

    /// Adds the splitter of a service, or else its resolver. Returns the key of the node.
    fn add_service(&mut self, service: &str, subset: &str, depth: usize) -> Result<String, String> {
        let splitter = if subset.is_empty() { self.http_entry("service-splitter", service) } else { None };
        let Some(Body::ServiceSplitter(splitter)) = splitter else { return self.add_resolver(service, subset) };
        let name = format!("{service}.{DEFAULT}.{DEFAULT}");
        let key = format!("splitter:{name}");
        if self.chain.nodes.contains_key(&key) {
            return Ok(key);
        }
        if depth > SPLITTERS_MAX {
            let chain = quote(&self.chain.service_name);
            return Err(format!("discovery chain {chain} has more than {SPLITTERS_MAX} splitters in a row"));
        }
        let mut node = Node { r#type: NodeType::Splitter, name, ..Node::default() };
        // Added before its splits are followed, because splitters may refer to each other.
        self.chain.nodes.insert(key.clone(), node.clone());
        for split in splitter.splits.iter().flatten() {
            let next_node = match or(&split.service, service) {
                own if own == service => self.add_resolver(own, &split.service_subset)?,
                other => self.add_service(other, &split.service_subset, depth + 1)?,
            };
            node.splits.push(ChainSplit { definition: split.clone(), weight: split.weight, next_node });
        }
        let resolvers = node.next().map(|key| &self.chain.nodes[key]).filter(|next| next.resolver.is_some());
        let balancers = resolvers.filter_map(|next| next.load_balancer.as_ref());
        let hashing =
            balancers.into_iter().find(|balancer| matches!(&*balancer.policy, "maglev" | "ring_hash")).cloned();
        self.chain.nodes.insert(key.clone(), Node { load_balancer: hashing, ..node });
        Ok(key)
    }

    fn add_resolver(&mut self, service: &str, subset: &str) -> Result<String, String> {
        let (name, entry) = self.follow_redirects(TargetName::new(service, subset, self.scope.datacenter, ""))?;
        let key = format!("resolver:{}", name.id());
        if self.chain.nodes.contains_key(&key) {
            return Ok(key);
        }
        let target = self.add_target(&name, &entry)?;
        let has_namesake = !name.peer.is_empty() && self.entries.entry("service-resolver", &name.service).is_some();
        let resolver = Resolver {
            connect_timeout: self.chain.targets[&target].connect_timeout,
            default: !has_namesake
                && *entry == ServiceResolver { name: entry.name.clone(), ..ServiceResolver::default() },
            request_timeout: entry.request_timeout,
            failover: self.add_failover(&name, &entry)?,
            target,
        };
        let load_balancer = entry.load_balancer.clone();
        let node = Node { name: name.id(), resolver: Some(resolver), load_balancer, ..Node::default() };
        self.chain.nodes.insert(key.clone(), node);
        Ok(key)
    }

    /// Adds the failover targets. Their own failover does not apply.
    fn add_failover(&mut self, primary: &TargetName, entry: &ServiceResolver) -> Result<Option<Failover>, String> {
        let Some(rule) = entry.failover.get(&primary.subset).or_else(|| entry.failover.get("*")) else {
            return Ok(None);
        };
        let in_datacenter = |datacenter: &str| TargetName::new(&rule.service, &rule.service_subset, datacenter, "");
        let changes: Vec<TargetName> = match (&rule.datacenters[..], &rule.targets[..]) {
            ([], []) => vec![in_datacenter("")],
            ([], listed) => listed
                .iter()
                .map(|to| TargetName::new(&to.service, &to.service_subset, &to.datacenter, &to.peer))
                .collect(),
            (datacenters, _) => datacenters.iter().map(|name| in_datacenter(name)).collect(),
        };
        let (mut targets, scope) = (Vec::new(), self.scope);
        for name in changes.iter().map(|change| primary.changed(change, scope)).filter(|name| name != primary) {
            let (name, entry) = self.follow_redirects(name)?;
            targets.push(self.add_target(&name, &entry)?);
        }
        let policy = rule.policy.clone().or_else(|| self.entries.proxy_defaults()?.failover_policy.clone());
        Ok((!targets.is_empty()).then_some(Failover { targets, policy }))
    }

    /// Applies redirects and default subsets. Returns the final target and its resolver.
    fn follow_redirects(&mut self, mut name: TargetName) -> Result<(TargetName, Cow<'a, ServiceResolver>), String> {
        let (mut passed, mut redirecting) = (Vec::<String>::new(), None);
        while name.peer.is_empty() {
            self.check_protocol(&name.service)?;
            let is_cycle = passed.contains(&name.id());
            passed.push(name.id());
            if is_cycle {
                return Err(format!("detected circular resolver redirect: [{}]", passed.join(" -> ")));
            }
            let entry = self.entries.entry("service-resolver", &name.service);
            let Some(Body::ServiceResolver(entry)) = entry.map(|entry| &entry.body) else {
                return Ok((name, Cow::default()));
            };
            let redirect = entry.redirect.as_ref();
            let change = redirect.map(|to| TargetName::new(&to.service, &to.service_subset, &to.datacenter, &to.peer));
            let redirected = name.changed(&change.unwrap_or_default(), self.scope);
            if redirected != name {
                (name, redirecting) = (redirected, Some(entry));
            } else if name.subset.is_empty() && !entry.default_subset.is_empty() {
                name.subset.clone_from(&entry.default_subset);
            } else {
                return Ok((name, Cow::Borrowed(entry)));
            }
        }
        let settings = self.settings_for_peer(&name.service, redirecting);
        Ok((name, Cow::Owned(settings)))
    }

    /// A peer's resolver is unknown. The timeouts and the policy are those of our resolver of the same name, or else of the
    /// one that redirects there.
    fn settings_for_peer(&mut self, service: &str, redirecting: Option<&ServiceResolver>) -> ServiceResolver {
        let namesake = self.entries.entry("service-resolver", service).and_then(|entry| match &entry.body {
            Body::ServiceResolver(resolver) => Some(resolver),
            _ => None,
        });
        let known = || namesake.into_iter().chain(redirecting);
        let span = |of: fn(&ServiceResolver) -> GoDuration| known().map(of).find(|span| !span.is_zero());
        ServiceResolver {
            connect_timeout: span(|own| own.connect_timeout).unwrap_or_default(),
            request_timeout: span(|own| own.request_timeout).unwrap_or_default(),
            load_balancer: known().find_map(|own| own.load_balancer.clone()),
            ..ServiceResolver::default()
        }
    }

    /// Returns the id of the target.
    fn add_target(&mut self, name: &TargetName, entry: &ServiceResolver) -> Result<String, String> {
        let subset = entry.subsets.get(&name.subset);
        if subset.is_none() && !name.subset.is_empty() {
            let (service, subset) = (quote(&name.service), quote(&name.subset));
            return Err(format!("service {service} does not have a subset named {subset}"));
        }
        let mut target = Target {
            connect_timeout: self.connect_timeout(entry),
            id: name.id(),
            service: name.service.clone(),
            service_subset: name.subset.clone(),
            namespace: DEFAULT.into(),
            partition: DEFAULT.into(),
            datacenter: name.datacenter.clone(),
            peer: name.peer.clone(),
            subset: subset.cloned().unwrap_or_default(),
            ..Target::default()
        };
        if name.peer.is_empty() {
            target.name = format!("{}.{}.internal.{}", name.prefix(), name.datacenter, self.scope.trust_domain);
            target.sni.clone_from(&target.name);
        }
        match self.entries.service_defaults(&name.service) {
            Some(defaults) if !defaults.external_sni.is_empty() => {
                check_external(&name.service, entry)?;
                (target.external, target.sni) = (true, defaults.external_sni.clone());
            }
            defaults => self.set_dialing(&mut target, defaults),
        }
        self.chain.targets.insert(name.id(), target);
        Ok(name.id())
    }

    fn connect_timeout(&mut self, entry: &ServiceResolver) -> GoDuration {
        let configured = if entry.connect_timeout.0 > 0 { entry.connect_timeout } else { CONNECT_TIMEOUT_DEFAULT };
        let wanted = self.scope.overrides.connect_timeout;
        if wanted.0 <= 0 || wanted == configured {
            return configured;
        }
        self.effective.connect_timeout = wanted;
        wanted
    }

    /// Sets whether a target is reached through mesh gateways, and whether its instances may be dialed directly.
    fn set_dialing(&mut self, target: &mut Target, own: Option<&ServiceDefaults>) {
        let global = self.entries.proxy_defaults();
        target.transparent_proxy.dialed_directly = own.is_some_and(|own| own.transparent_proxy.dialed_directly)
            || global.is_some_and(|global| global.transparent_proxy.dialed_directly);
        let configured =
            or(own.map_or("", |own| &own.mesh_gateway.mode), global.map_or("", |global| &global.mesh_gateway.mode));
        target.mesh_gateway.mode = or(&self.scope.overrides.mesh_gateway.mode, configured).into();
        if target.mesh_gateway.mode != configured {
            self.effective.mesh_gateway = target.mesh_gateway.clone();
        }
    }

    /// Fills in the fields that describe the whole chain.
    fn finish(self) -> Result<Chain, String> {
        let Compiler { entries, scope, mut chain, mut effective } = self;
        let first = chain.start().and_then(|node| node.resolver.as_ref());
        if first.is_none() && !is_http(&chain.protocol) {
            return Err(format!(
                "discovery chain {} uses a protocol {} that does not permit advanced routing or splitting behavior",
                quote(&chain.service_name),
                quote(&chain.protocol)
            ));
        }
        chain.default = first.is_some_and(|first| {
            let target = &chain.targets[&first.target];
            first.default && target.service == chain.service_name && target.peer.is_empty()
        });
        let wanted = &scope.overrides.protocol;
        if !wanted.is_empty() && *wanted != chain.protocol {
            (chain.protocol, effective.protocol) = (wanted.clone(), wanted.clone());
        }
        chain.customization_hash = effective.hash();
        let meta = entries.entry("service-defaults", &chain.service_name).and_then(|entry| entry.meta.clone());
        chain.service_meta = meta.unwrap_or_default();
        let global = entries.proxy_defaults().map(|defaults| &defaults.envoy_extensions);
        let own = entries.service_defaults(&chain.service_name).map(|defaults| &defaults.envoy_extensions);
        chain.envoy_extensions = global.into_iter().chain(own).flatten().cloned().collect();
        Ok(chain)
    }

    /// Checks that all services of the chain have the same protocol.
    fn check_protocol(&mut self, service: &str) -> Result<(), String> {
        let protocol = self.entries.protocol(service);
        if self.chain.protocol.is_empty() || self.chain.protocol == protocol {
            self.chain.protocol = protocol;
            return Ok(());
        }
        Err(format!(
            "discovery chain {} uses inconsistent protocols; service {} has {} which is not {}",
            quote(&self.chain.service_name),
            quote(service),
            quote(&protocol),
            quote(&self.chain.protocol)
        ))
    }

    /// Checks that the chain has no cycle.
    fn check_cycles(&self) -> Result<(), String> {
        // `None` marks where a visit ends.
        let mut todo: Vec<Option<&str>> = vec![Some(&self.chain.start_node)];
        let mut visiting: Vec<&str> = Vec::new();
        // Nodes that were fully visited, which are in no cycle. Without this, a few splitters would give too many paths
        // to follow.
        let mut left: BTreeSet<&str> = BTreeSet::new();
        while let Some(next) = todo.pop() {
            let Some(current) = next else {
                left.extend(visiting.pop());
                continue;
            };
            if left.contains(current) {
                continue;
            }
            let is_cycle = visiting.contains(&current);
            visiting.push(current);
            if is_cycle {
                return Err(format!("detected circular reference: [{}]", visiting.join(" -> ")));
            }
            todo.push(None);
            todo.extend(self.chain.nodes[current].next().map(Some));
        }
        Ok(())
    }
}

/// The last route of every router: other requests go to the service itself.
fn catch_all(service: &str) -> Route {
    let http = HttpMatch { path_prefix: "/".into(), ..HttpMatch::default() };
    let destination = RouteDestination {
        service: service.into(),
        namespace: DEFAULT.into(),
        partition: DEFAULT.into(),
        ..RouteDestination::default()
    };
    Route { r#match: Some(RouteMatch { http: Some(http) }), destination: Some(destination) }
}

/// A service outside the mesh cannot have redirects, subsets or failover.
fn check_external(service: &str, resolver: &ServiceResolver) -> Result<(), String> {
    let features = [
        ("redirects", resolver.redirect.is_some()),
        ("subsets", !resolver.subsets.is_empty()),
        ("failover", !resolver.failover.is_empty()),
    ];
    let Some((feature, _)) = features.iter().find(|(_, is_used)| *is_used) else { return Ok(()) };
    Err(format!("service {} has an external SNI set; cannot define {feature} for external services", quote(service)))
}
