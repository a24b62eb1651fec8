//! Converts the results of service lookups and prepared queries to records.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use domain::base::Name;
use domain::base::iana::Rtype;
use rand::Rng;
use rand::seq::SliceRandom;
use state::catalog::{CheckServiceNode, Node, NodeService, ServiceQuery};
use state::coordinate::Source;
use state::health::{CRITICAL, HealthCheck, HealthFilter, HealthServiceNodes, PASSING, WARNING};
use state::prepared_query::PreparedQueryExecute;
use wire::duration::GoDuration;

use super::address::{self, Address};
use super::lookup::push_metadata;
use super::{Answerer, Found, Miss, Zone, ZoneQuestion};
use crate::labels::{self, Scope};
use crate::limit::Limit;
use crate::name;
use crate::record::{Content, Record, wants};
use crate::settings::Settings;

/// The health query for a service, without the configured health filter.
pub(super) fn by_tag(service: &str, tag: &str, place: Scope<'_>) -> ServiceQuery {
    ServiceQuery {
        service_name: service.to_owned(),
        service_tags: if tag.is_empty() { Vec::new() } else { vec![tag.to_owned()] },
        tag_filter: !tag.is_empty(),
        peer_name: place.peer.unwrap_or_default().to_owned(),
        ..ServiceQuery::default()
    }
}

/// Like [`by_tag`], for the service's mesh endpoints.
pub(super) fn mesh(service: &str) -> ServiceQuery {
    ServiceQuery { connect: true, ..by_tag(service, "", Scope::default()) }
}

/// Like [`by_tag`], for the gateways that expose the service.
pub(super) fn ingress(service: &str) -> ServiceQuery {
    ServiceQuery { ingress: true, ..by_tag(service, "", Scope::default()) }
}

/// The healthy instances of a service.
pub(super) fn instances(service: &str, settings: &Settings) -> HealthServiceNodes {
    healthy(by_tag(service, "", Scope::default()), settings)
}

fn healthy(query: ServiceQuery, settings: &Settings) -> HealthServiceNodes {
    let health_filter_type = if settings.only_passing { HealthFilter::OnlyPassing } else { HealthFilter::NotCritical };
    HealthServiceNodes(ServiceQuery { health_filter_type, ..query })
}

impl<R: Rng> Answerer<'_, R> {
    pub(super) fn service(
        &mut self,
        asked: ZoneQuestion<'_>,
        place: Scope<'_>,
        query: ServiceQuery,
        found: &mut Found,
    ) -> Result<(), Miss> {
        let query = healthy(query, self.settings());
        let (context, datacenter) = (self.context, self.elsewhere(place.datacenter));
        let known = context.ask_in(datacenter, &query).map_err(|wanted| self.missed(wanted))?;
        let mut instances = known.answer;
        if let (Some(name), Rtype::SRV) = (place.port, asked.question.rtype) {
            select_port(&mut instances, name);
        }
        instances.shuffle(self.rng);
        let ttl_s = self.settings().service_ttl.of(&query.0.service_name);
        let result = self.instances(asked, &instances, ttl_s, found);
        // An address shared by several instances is more likely to come first. Shuffling the records alone cannot
        // reproduce that.
        let has_one_address = found.answer.len() == 1 && self.settings().a_record_limit != 1;
        self.any_order = found.answer.len() == instances.len() || has_one_address;
        result
    }

    pub(super) fn query(
        &mut self,
        asked: ZoneQuestion<'_>,
        datacenter: Option<&str>,
        id_or_name: &str,
        found: &mut Found,
    ) -> Result<(), Miss> {
        let (context, settings) = (self.context, self.context.settings);
        // Compat: the EDNS client subnet takes precedence over the source address.
        let subnet = self.request.subnet().map(|subnet| subnet.address);
        let ip = subnet.or(context.source).map(|ip| ip.to_canonical().to_string()).unwrap_or_default();
        let query = PreparedQueryExecute {
            query_id_or_name: id_or_name.to_owned(),
            source: Source { ip, ..Source::default() },
            agent: Source {
                datacenter: settings.datacenter.clone(),
                segment: settings.segment.clone(),
                node: settings.node_name.clone(),
                ..Source::default()
            },
            ..PreparedQueryExecute::default()
        };
        let datacenter = self.elsewhere(datacenter);
        let known = context.execute(datacenter, &query).map_err(|wanted| self.missed(wanted))?;
        let mut executed = known.answer;
        if !executed.is_sorted {
            executed.nodes.shuffle(self.rng);
        }
        let own_ttl = &executed.query.dns.ttl;
        let ttl_s = if own_ttl.is_empty() {
            settings.service_ttl.of(&executed.query.service.service)
        } else {
            const NANOSECONDS: i64 = 1_000_000_000;
            let seconds = GoDuration::parse(own_ttl).map_or(0, |ttl| ttl.0 / NANOSECONDS);
            u32::try_from(seconds).unwrap_or_default()
        };
        self.instances(asked, &executed.nodes, ttl_s, found)
    }

    fn instances(
        &mut self,
        asked: ZoneQuestion<'_>,
        instances: &[CheckServiceNode],
        ttl_s: u32,
        found: &mut Found,
    ) -> Result<(), Miss> {
        if instances.is_empty() {
            return Err(Miss::Name);
        }

        self.examined += instances.len();
        if asked.question.rtype == Rtype::SRV {
            self.servers_of(asked, instances, ttl_s, found);
        } else {
            self.addresses_of(asked, instances, ttl_s, found);
        }
        if found.answer.is_empty() { Err(Miss::Kind) } else { Ok(()) }
    }

    /// Each address once; an alias only when there is no address at all.
    fn addresses_of(&mut self, asked: ZoneQuestion<'_>, instances: &[CheckServiceNode], ttl_s: u32, found: &mut Found) {
        let rtype = asked.question.rtype;
        let owner = &asked.question.name;
        let limit = self.settings().a_record_limit;
        found.answer.reserve(instances.len());
        let mut given = SeenAddresses::default();
        let mut aliases = Vec::new();
        for instance in instances {
            match address::of_instance(instance, rtype, |text| is_name(text, owner)) {
                Some(Address::Node(ip) | Address::Own(ip)) if wants(rtype, ip) && given.is_new(ip) => {
                    found.answer.push(Record::address(owner.clone(), ttl_s, ip));
                }
                Some(Address::Name(text)) => aliases.push(text),
                _ => {}
            }
            if limit > 0 && found.answer.len() >= limit {
                return;
            }
        }
        if found.answer.is_empty()
            && let Some((target, mut led_to)) = self.choose_alias(&aliases, ttl_s, asked.depth)
        {
            found.answer.push(Record { owner: owner.clone(), ttl_s, content: Content::Cname(target) });
            found.answer.append(&mut led_to);
        }
    }

    /// The first of these host names, with its records.
    ///
    /// The request is answered again once the recursors have replied, and the instances then have another order. So that
    /// pass prefers a name that needs no further question.
    fn choose_alias(&mut self, hosts: &[&str], ttl_s: u32, depth: u8) -> Option<(Name<Bytes>, Vec<Record>)> {
        let wanted_before = self.wanted.len();
        let mut unresolved = None;

        for host in hosts {
            let Some(target) = name::from_text(host) else {
                self.limit = self.limit.or(Some(Limit::InvalidName));
                continue;
            };

            self.wanted.truncate(wanted_before);
            let records = self.target_records(&target, ttl_s, depth);
            if self.context.aliases.is_empty() || self.wanted.len() == wanted_before {
                return Some((target, records));
            }
            unresolved = Some((target, records));
        }
        unresolved
    }

    /// One SRV record per target and port, with node addresses and metadata in the additional section.
    fn servers_of(&mut self, asked: ZoneQuestion<'_>, instances: &[CheckServiceNode], ttl_s: u32, found: &mut Found) {
        let zone = &asked.zone.name;
        found.answer.reserve(instances.len());
        let mut given = HashSet::with_capacity(instances.len());
        for instance in instances {
            let (node, service) = (&*instance.node, &*instance.service);
            if !given.insert((&node.node, &service.address, service.default_port())) {
                continue;
            }
            let node_name = match &*node.peer_name {
                "" => name::below(&[&node.node, "node", &node.datacenter], zone),
                peer => name::below(&[&node.node, "node", peer, "peer"], zone),
            };
            let is_asked = |text: &str| is_name(text, &asked.question.name);
            let (target, mut aside) = match address::of_instance(instance, Rtype::SRV, is_asked) {
                None => continue,
                Some(Address::Node(ip)) if node_name.is_some() && labels::can_spell(&node.node) => {
                    (node_name.clone(), at(node_name.as_ref(), ttl_s, ip))
                }
                // Consul names the node also if a question for that name does not find it.
                Some(Address::Node(ip) | Address::Own(ip)) => {
                    let name = match &*node.peer_name {
                        "" => name::below(&[&address_label(ip), "addr", &node.datacenter], zone),
                        _ => name::below(&[&address_label(ip), "addr"], zone),
                    };
                    let aside = at(name.as_ref(), ttl_s, ip);
                    (name, aside)
                }
                Some(Address::Name(text)) => {
                    let name = name::from_text(text);
                    let aside = name.as_ref().map(|name| self.target_records(name, ttl_s, asked.depth));
                    (name, aside.unwrap_or_default())
                }
            };
            // Skip names that cannot be encoded. Consul would not reply at all.
            let Some(target) = target else {
                self.limit = Some(Limit::InvalidName);
                continue;
            };
            found.answer.push(Record {
                owner: asked.question.name.clone(),
                ttl_s,
                // Compat: both are truncated to 16 bits.
                content: Content::Srv { weight: weight(instance) as u16, port: service.default_port() as u16, target },
            });
            found.additional.append(&mut aside);
            if let Some(owner) = node_name.filter(|_| self.settings().enable_additional_node_meta_txt) {
                push_metadata(node, &owner, ttl_s, &mut found.additional);
            }
        }
    }

    /// The records for a CNAME target. Those in the zone get the service's TTL; external ones keep their own.
    fn target_records(&mut self, target: &Name<Bytes>, ttl_s: u32, depth: u8) -> Vec<Record> {
        let mut records = self.follow(target, depth);
        records.retain(|record| matches!(record.content, Content::Cname(_) | Content::A(_) | Content::Aaaa(_)));
        for record in &mut records {
            if Zone::of(&record.owner, self.settings()).is_some() {
                record.ttl_s = ttl_s;
            }
        }
        records
    }
}

/// Drops large parts of instances that no reply depends on. Returns about how much memory the rest uses.
#[allow(clippy::ptr_arg, reason = "it has the type of the query's answer")]
pub(crate) fn trim(instances: &mut Vec<CheckServiceNode>) -> usize {
    /// A map allocates room for eleven entries at a time.
    const MAP_ENTRY_BYTES: usize = 128;
    instances.shrink_to_fit();
    let mut bytes = 0;
    for CheckServiceNode { node, service, checks } in instances {
        checks.retain(|check| check.status != PASSING || state::health::is_maintenance(&check.check_id));
        checks.shrink_to_fit();
        for check in checks.iter_mut() {
            let HealthCheck { check_id, status, service_name, .. } = HealthCheck::clone(check);
            *check = Arc::new(HealthCheck { check_id, status, service_name, ..HealthCheck::default() });
        }
        let service = Arc::make_mut(service);
        (service.tags, service.meta, service.proxy, service.connect) = Default::default();
        let meta = node.meta.iter().flatten().map(|(key, value)| MAP_ENTRY_BYTES + key.len() + value.len());
        let addresses =
            node.tagged_addresses.iter().flatten().count() + service.tagged_addresses.iter().flatten().count();
        bytes += size_of::<(CheckServiceNode, Node, NodeService)>() + checks.len() * size_of::<HealthCheck>();
        bytes += meta.sum::<usize>() + (addresses + 2) * MAP_ENTRY_BYTES;
    }
    bytes
}

/// Keeps the instances that have a port of this name, and makes it their port.
fn select_port(instances: &mut Vec<CheckServiceNode>, name: &str) {
    instances.retain_mut(|instance| {
        let Some(port) = instance.service.port_named(name) else { return false };
        Arc::make_mut(&mut instance.service).port = port;
        true
    });
}

fn at(owner: Option<&Name<Bytes>>, ttl_s: u32, ip: IpAddr) -> Vec<Record> {
    owner.map(|owner| Record::address(owner.clone(), ttl_s, ip)).into_iter().collect()
}

/// Encodes an address as a label.
fn address_label(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => hex::encode(ip.octets()),
        IpAddr::V6(ip) => hex::encode(ip.octets()),
    }
}

/// Whether `text` equals `name`, case-sensitively.
fn is_name(text: &str, name: &Name<Bytes>) -> bool {
    name::from_text(text).is_some_and(|other| other.as_slice() == name.as_slice())
}

/// The addresses already in the answer. Uses linear search while small, then a hash set.
#[derive(Default)]
struct SeenAddresses {
    few: Vec<IpAddr>,
    many: HashSet<IpAddr>,
}

impl SeenAddresses {
    const FEW: usize = 16;

    fn is_new(&mut self, ip: IpAddr) -> bool {
        if self.few.contains(&ip) {
            return false;
        }
        if self.few.len() < Self::FEW {
            self.few.push(ip);
            return true;
        }
        self.many.insert(ip)
    }
}

/// The SRV weight of an instance, based on its health.
///
/// Compat: the weight is 0 in maintenance mode and 1 for an unknown status.
fn weight(instance: &CheckServiceNode) -> i64 {
    const NODE_MAINTENANCE: &str = "_node_maintenance";
    const SERVICE_MAINTENANCE: &str = "_service_maintenance:";
    let (passing, warning) =
        instance.service.weights.as_ref().map_or((1, 1), |weights| (weights.passing, weights.warning));
    let (mut worst, mut in_maintenance) = (passing, false);
    let (mut warns, mut fails) = (false, false);
    for check in &instance.checks {
        if !check.service_name.is_empty() && check.service_name != instance.service.service {
            continue;
        }
        if check.check_id == NODE_MAINTENANCE || check.check_id.starts_with(SERVICE_MAINTENANCE) {
            in_maintenance = true;
            continue;
        }
        match check.status.as_str() {
            PASSING => {}
            WARNING => warns = true,
            CRITICAL => fails = true,
            _ => return 1,
        }
    }
    if in_maintenance || fails {
        worst = 0;
    } else if warns {
        worst = warning;
    }
    worst
}
