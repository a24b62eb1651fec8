//! Consul's use of Serf: agent tags, pool admission rules and user events.
//!
//! Not here: what a server is used for (`agent`), what an event means (`state::event`).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use go::Case as _;
use serde::{Deserialize, Serialize};
use wire::duration::GoDuration;
use wire::msgpack;

use super::Admission;
use super::member::{Member, MemberStatus, Tags};

/// The tag with which a client overrides how long it is remembered after failing.
pub const RECONNECT_TIMEOUT_TAG: &str = "rc_tm";
/// Curule's own version and commit.
pub const CURULE_BUILD_TAG: &str = "curule";
/// The highest feature level that a version of Curule supports.
pub const CURULE_LEVEL_TAG: &str = "curule_level";
/// Set to 1 by servers that can tell a client agent that a response is unchanged.
pub const CURULE_REUSE_TAG: &str = "curule_reuse";
/// Set to 1 by agents that tell others about their checks while the servers are down.
pub const CURULE_REPORTS_TAG: &str = "curule_reports";
/// Marks a server that poses as a client agent during a migration. The value is its `bootstrap_expect`.
const CURULE_HIDDEN_TAG: &str = "curule_hidden";
/// The minimum and maximum Consul protocol versions (`vsn_min`, `vsn_max`).
pub const PROTOCOL_MIN: u8 = 2;
pub const PROTOCOL_MAX: u8 = 3;

/// The tags that every agent advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentTags {
    pub datacenter: String,
    pub segment: String,
    pub node_id: String,
    /// Consul's protocol, 2 unless configured.
    pub protocol: u8,
    /// Version and revision: `1.22.0:0a1b2c3d`.
    pub build: String,
    /// Tags that Consul does not have.
    pub extra: Tags,
}

/// The additional tags that a server advertises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerTags {
    pub rpc_port: u16,
    /// Advertised only in the LAN pool, and only if there is a WAN pool.
    pub wan_serf_port: Option<u16>,
    pub grpc_port: Option<u16>,
    pub grpc_tls_port: Option<u16>,
    pub raft_protocol: u8,
    pub bootstrap: bool,
    /// 0 if not configured.
    pub bootstrap_expect: u32,
    pub read_replica: bool,
    /// Whether other servers should connect with TLS.
    pub use_tls: bool,
    pub acls_enabled: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolKind {
    Lan,
    Wan,
}

fn common(agent: &AgentTags, role: &str) -> Tags {
    [
        ("role", role.to_owned()),
        ("dc", agent.datacenter.clone()),
        ("segment", agent.segment.clone()),
        ("id", agent.node_id.clone()),
        ("vsn", agent.protocol.to_string()),
        ("vsn_min", PROTOCOL_MIN.to_string()),
        ("vsn_max", PROTOCOL_MAX.to_string()),
        ("build", agent.build.clone()),
    ]
    .map(|(tag, value)| (tag.to_owned(), value))
    .into_iter()
    .chain(agent.extra.clone())
    .collect()
}

/// The tags of a client agent.
#[must_use]
pub fn client_tags(agent: &AgentTags, advertise_reconnect_timeout: Option<Duration>) -> Tags {
    let mut tags = common(agent, "node");
    if let Some(timeout) = advertise_reconnect_timeout.filter(|timeout| !timeout.is_zero()) {
        tags.insert(RECONNECT_TIMEOUT_TAG.to_owned(), GoDuration::from(timeout).to_string());
    }
    tags
}

/// The tags of a server in one of its pools.
#[must_use]
pub fn server_tags(agent: &AgentTags, server: &ServerTags, pool: PoolKind) -> Tags {
    let mut tags = common(agent, "consul");
    let mut set = |tag: &str, value: String| {
        tags.insert(tag.to_owned(), value);
    };
    set("raft_vsn", server.raft_protocol.to_string());
    set("port", server.rpc_port.to_string());
    if let (PoolKind::Lan, Some(port)) = (pool, server.wan_serf_port) {
        set("wan_join_port", port.to_string());
    }
    if let Some(port) = server.grpc_port {
        set("grpc_port", port.to_string());
    }
    if let Some(port) = server.grpc_tls_port {
        set("grpc_tls_port", port.to_string());
    }
    if server.bootstrap {
        set("bootstrap", "1".to_owned());
    }
    if server.bootstrap_expect != 0 {
        set("expect", server.bootstrap_expect.to_string());
    }
    if server.read_replica {
        // Compat: servers before 1.9 know the old name.
        set("nonvoter", "1".to_owned());
        set("read_replica", "1".to_owned());
    }
    if server.use_tls {
        set("use_tls", "1".to_owned());
    }
    set("acls", if server.acls_enabled { "1" } else { "0" }.to_owned());
    // Features: federation states, service intentions.
    set("ft_fs", "1".to_owned());
    set("ft_si", "1".to_owned());
    tags
}

/// How a server appears in the LAN pool while it shares it with Consul's servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Migrating {
    /// It poses as a client agent, so Consul's leader does not add it, and agents do not call it.
    pub is_hidden: bool,
    pub joins_wan: bool,
    /// A new value makes Consul's leader look at this server again.
    pub reminders: u32,
}

impl Migrating {
    /// Changes a server's tags for the LAN pool.
    pub fn adjust(self, tags: &mut Tags) {
        // Consul's servers would take these for a second cluster that is being bootstrapped.
        let (expect, _) = (tags.remove("expect").unwrap_or_else(|| "0".to_owned()), tags.remove("bootstrap"));
        if !self.joins_wan {
            tags.remove("wan_join_port");
        }
        if self.is_hidden {
            tags.extend([("role".to_owned(), "node".to_owned()), (CURULE_HIDDEN_TAG.to_owned(), expect)]);
        } else {
            tags.insert("curule_bridge".to_owned(), self.reminders.to_string());
        }
    }
}

/// The name of a server in the WAN pool.
#[must_use]
pub fn wan_name(node: &str, datacenter: &str) -> String {
    format!("{node}.{datacenter}")
}

/// A server as its tags describe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// As in the pool: `node` or `node.dc`.
    pub name: String,
    pub short_name: String,
    pub id: String,
    pub datacenter: String,
    pub segment: String,
    /// The RPC address.
    pub address: SocketAddr,
    /// Addresses by segment.
    pub segments: BTreeMap<String, (String, u16)>,
    pub wan_join_port: u16,
    pub lan_join_port: u16,
    pub grpc_port: u16,
    pub grpc_tls_port: u16,
    pub bootstrap: bool,
    pub expect: i64,
    pub build: Version,
    pub protocol: i64,
    pub raft_protocol: i64,
    pub status: MemberStatus,
    pub read_replica: bool,
    pub use_tls: bool,
    pub features: BTreeMap<String, i64>,
}

/// The major, minor and patch version from a build string.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub [i64; 3]);

impl Version {
    /// The first `1.2.3` in a string.
    #[must_use]
    pub fn find(text: &str) -> Option<Version> {
        let mut rest = text;
        while let Some(start) = rest.find(|character: char| character.is_ascii_digit()) {
            rest = &rest[start..];
            if let Some(numbers) = leading_numbers(rest) {
                // Compat: if a number overflows 64 bits, parsing fails instead of searching further.
                let mut version = [0; 3];
                for (into, number) in version.iter_mut().zip(numbers) {
                    *into = number.parse().ok()?;
                }
                return Some(Version(version));
            }
            rest = rest.trim_start_matches(|character: char| character.is_ascii_digit());
        }
        None
    }
}

fn leading_numbers(text: &str) -> Option<[&str; 3]> {
    let number = |text: &mut &'_ str| -> Option<usize> {
        let len = text.bytes().take_while(u8::is_ascii_digit).count();
        *text = &text[len..];
        (len > 0).then_some(len)
    };
    let mut rest = text;
    let mut found = [""; 3];
    for (at, into) in found.iter_mut().enumerate() {
        if at > 0 {
            rest = rest.strip_prefix('.')?;
        }
        let before = rest;
        let len = number(&mut rest)?;
        *into = &before[..len];
    }
    Some(found)
}

/// The version that a member advertises.
#[must_use]
pub fn build(member: &Member) -> Option<Version> {
    Version::find(member.tag("build"))
}

/// Parses a member as a server. Returns `None` if it is not one or its tags are invalid.
#[must_use]
pub fn server(member: &Member) -> Option<Server> {
    (member.tag("role") == "consul").then(|| parse_server(member, "expect"))?
}

/// Like [`server`], also for a Curule server that is hidden during a migration.
#[must_use]
pub fn any_server(member: &Member) -> Option<Server> {
    if member.tags.contains_key(CURULE_HIDDEN_TAG) { parse_server(member, CURULE_HIDDEN_TAG) } else { server(member) }
}

fn parse_server(member: &Member, expect_tag: &str) -> Option<Server> {
    let datacenter = member.tag("dc");
    let (mut segments, mut features) = (BTreeMap::new(), BTreeMap::new());
    for (tag, value) in &member.tags {
        if let Some(segment) = tag.strip_prefix("sl_") {
            let (host, port) = value.rsplit_once(':')?;
            let host = host.trim_start_matches('[').trim_end_matches(']');
            segments.insert(segment.to_owned(), (host.to_owned(), port.parse().ok()?));
        } else if let Some(feature) = tag.strip_prefix("ft_") {
            features.insert(feature.to_owned(), value.parse().ok()?);
        }
    }
    let [grpc_port, grpc_tls_port] = grpc_ports(member)?;
    Some(Server {
        name: member.name.clone(),
        short_name: member.name.strip_suffix(&format!(".{datacenter}")).unwrap_or(&member.name).to_owned(),
        id: member.tag("id").to_owned(),
        datacenter: datacenter.to_owned(),
        segment: member.tag("segment").to_owned(),
        address: SocketAddr::new(member.address.ip(), member.tag("port").parse().ok()?),
        segments,
        wan_join_port: number_or_zero(member, "wan_join_port")?.try_into().ok()?,
        lan_join_port: member.address.port(),
        grpc_port,
        grpc_tls_port,
        bootstrap: member.tags.contains_key("bootstrap"),
        expect: number_or_zero(member, expect_tag)?,
        build: build(member)?,
        protocol: member.tag("vsn").parse().ok()?,
        raft_protocol: number_or_zero(member, "raft_vsn")?,
        status: member.status,
        read_replica: is_read_replica(member),
        use_tls: member.tags.contains_key("use_tls"),
        features,
    })
}

#[must_use]
pub fn is_read_replica(member: &Member) -> bool {
    member.tags.contains_key("nonvoter") || member.tags.contains_key("read_replica")
}

/// Parses an optional numeric tag: zero if absent, `None` if invalid.
fn number_or_zero(member: &Member, tag: &str) -> Option<i64> {
    member.tags.get(tag).map_or(Some(0), |value| value.parse().ok())
}

/// Parses both gRPC ports. If any is set, at least one must be valid.
fn grpc_ports(member: &Member) -> Option<[u16; 2]> {
    let ports = ["grpc_port", "grpc_tls_port"].map(|tag| member.tags.get(tag));
    let numbers = ports.map(|port| port.and_then(|port| port.parse().ok()).unwrap_or(0));
    let sensible = ports == [None, None] || numbers != [0, 0];
    sensible.then_some(numbers)
}

/// How long a failed or left member is remembered: its advertised override, or else `timeout`.
#[must_use]
pub fn reconnect_timeout(member: &Member, timeout: Duration) -> Duration {
    match member.tags.get(RECONNECT_TIMEOUT_TAG).map(|asked| GoDuration::parse(asked)) {
        // Compat: zero selects the default; a negative timeout expires immediately.
        Some(Ok(asked)) if asked != GoDuration(0) => asked.to_std(),
        _ => timeout,
    }
}

/// The first version with unique node ids. Before it, cloned machines shared an id.
const UNIQUE_IDS_SINCE: Version = Version([0, 8, 5]);

/// Admission rules for the LAN pool: agents of this datacenter with unique node ids.
#[derive(Debug, Clone)]
pub struct LanAdmission {
    pub datacenter: String,
    pub node_id: String,
    pub node_name: String,
}

impl Admission for LanAdmission {
    fn admit(&self, members: &[Member]) -> Result<(), String> {
        let mut names: BTreeMap<&str, &str> = BTreeMap::new();
        for member in members {
            let (name, id) = (member.name.as_str(), member.tag("id"));
            if !id.is_empty() {
                if member.status == MemberStatus::Left {
                    // Compat: the remaining checks are skipped too.
                    continue;
                }
                if id == self.node_id && !equal_fold(name, &self.node_name) {
                    return Err(format!("Member '{name}' has conflicting node ID '{id}' with this agent's ID"));
                }
                if let Some(other) = names.get(id) {
                    return Err(format!("Member '{name}' has conflicting node ID '{id}' with member '{other}'"));
                }
                if build(member).is_some_and(|version| version >= UNIQUE_IDS_SINCE) {
                    names.insert(id, name);
                }
            }
            let is_agent = member.tag("role") == "node" || server(member).is_some();
            let datacenter = member.tag("dc");
            if is_agent && datacenter != self.datacenter {
                return Err(format!("Member '{name}' part of wrong datacenter '{datacenter}'"));
            }
            only_in_enterprise(member)?;
        }
        Ok(())
    }
}

/// Rejects members that use Consul Enterprise features.
fn only_in_enterprise(member: &Member) -> Result<(), String> {
    let name = &member.name;
    if !member.tag("fips").is_empty() {
        return Err(format!("Member '{name}' is FIPS Consul; FIPS Consul is only available in Consul Enterprise"));
    }
    let partition = member.tag("ap");
    if !partition.is_empty() {
        return Err(format!(
            "Member '{name}' part of partition '{partition}'; Partitions are a Consul Enterprise feature"
        ));
    }
    let segment = member.tag("segment");
    if !segment.is_empty() {
        return Err(format!(
            "Member '{name}' part of segment '{segment}'; Network Segments are a Consul Enterprise feature"
        ));
    }
    Ok(())
}

/// Go's `strings.EqualFold`, as far as node names need it.
fn equal_fold(left: &str, right: &str) -> bool {
    left.lower_case() == right.lower_case()
}

/// Admission rules for the WAN pool: servers with unique node ids. Servers of this datacenter must also be in its LAN
/// pool.
pub struct WanAdmission {
    pub datacenter: String,
    pub node_id: String,
    /// This server's name in the WAN pool.
    pub name: String,
    /// Whether a node id is that of a member of the LAN pool.
    pub is_in_lan: Box<dyn Fn(&str) -> bool + Send>,
}

impl Admission for WanAdmission {
    fn admit(&self, members: &[Member]) -> Result<(), String> {
        match members.iter().find(|member| server(member).is_none()) {
            Some(member) => Err(format!("Member '{}' is not a server", member.name)),
            None => Ok(()),
        }
    }

    /// A server that starts joins both pools at once.
    fn expects_early_joins(&self) -> bool {
        true
    }

    fn join(&self, members: &[Member]) -> Result<(), String> {
        self.admit(members)?;
        let present = |member: &&Member| !matches!(member.status, MemberStatus::Left | MemberStatus::Failed);
        // A previous instance of this server may still be listed, with its old id.
        let others = members.iter().filter(present).filter(|member| !equal_fold(&member.name, &self.name));
        let mut names = BTreeMap::from([(self.node_id.as_str(), self.name.as_str())]);
        let mut strangers = Vec::new();
        let mut has_own = false;
        for member in others {
            let (name, id) = (member.name.as_str(), member.tag("id"));
            if id.is_empty() {
                continue;
            }
            if let Some(other) = names.insert(id, name) {
                return Err(format!("Member '{name}' has conflicting node ID '{id}' with member '{other}'"));
            }
            if member.tag("dc") == self.datacenter {
                if (self.is_in_lan)(id) { has_own = true } else { strangers.push(name) }
            }
        }
        // A new server may appear in the WAN pool before we see it in the LAN pool, so unknown servers are tolerated if
        // others are known.
        match strangers.first() {
            Some(name) if !has_own => Err(format!(
                "Member '{name}' is in datacenter '{}' too, but not in the LAN pool of this server: servers of one \
                 datacenter join over the LAN first, and two datacenters cannot have the same name",
                self.datacenter
            )),
            _ => Ok(()),
        }
    }
}

/// The name prefix of user events fired through `/v1/event`.
const EVENT_PREFIX: &str = "consul:event:";
/// A server has become the leader; the payload is its name.
pub const NEW_LEADER: &str = "consul:new-leader";

/// The Serf name of a Consul event.
#[must_use]
pub fn event_name(name: &str) -> String {
    format!("{EVENT_PREFIX}{name}")
}

/// The meaning of a LAN user event to Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsulEvent<'e> {
    /// A server says that there is a new leader.
    NewLeader,
    /// An event from `/v1/event`, with its original name.
    User(&'e str),
    /// An unrecognized Consul event, which should be logged as a warning.
    Unknown,
    /// Not a Consul event.
    Foreign,
}

/// Classifies a user event by its Serf name.
#[must_use]
pub fn classify_event(name: &str) -> ConsulEvent<'_> {
    if name == NEW_LEADER {
        ConsulEvent::NewLeader
    } else if let Some(name) = name.strip_prefix(EVENT_PREFIX) {
        ConsulEvent::User(name)
    } else if name.starts_with("consul:") {
        ConsulEvent::Unknown
    } else {
        ConsulEvent::Foreign
    }
}

/// The payload of a Consul event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EventPayload {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "n")]
    pub name: String,
    #[serde(rename = "p", deserialize_with = "wire::nil_when_empty::deserialize")]
    pub payload: Bytes,
    /// Regular expressions, "" for none.
    #[serde(rename = "nf")]
    pub node_filter: String,
    #[serde(rename = "sf")]
    pub service_filter: String,
    #[serde(rename = "tf")]
    pub tag_filter: String,
    #[serde(rename = "v")]
    pub version: u64,
}

impl EventPayload {
    pub fn decode(payload: &[u8]) -> Result<EventPayload, msgpack::Error> {
        msgpack::Decoder::new(payload).decode()
    }

    /// Unlike other messages, events use the newer msgpack format, which distinguishes strings from bytes.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        // In the order of the keys.
        let fields = [
            ("ID", Field::Text(&self.id)),
            ("n", Field::Text(&self.name)),
            ("nf", Field::Optional(&self.node_filter)),
            ("p", Field::Payload(&self.payload)),
            ("sf", Field::Optional(&self.service_filter)),
            ("tf", Field::Optional(&self.tag_filter)),
            ("v", Field::Number(self.version)),
        ];
        let present: Vec<_> = fields.into_iter().filter(|(_, field)| !field.is_left_out()).collect();
        let mut out = vec![0x80 | u8::try_from(present.len()).expect("there are seven at most")];
        for (key, field) in present {
            put_text(&mut out, key);
            match field {
                Field::Text(text) | Field::Optional(text) => put_text(&mut out, text),
                Field::Payload(bytes) => put_bytes(&mut out, bytes),
                Field::Number(number) => msgpack::write_to(&mut out, &number).expect("a number can be written"),
            }
        }
        out.into()
    }
}

enum Field<'e> {
    Text(&'e str),
    Optional(&'e str),
    Payload(&'e [u8]),
    Number(u64),
}

impl Field<'_> {
    fn is_left_out(&self) -> bool {
        match self {
            Field::Optional(text) => text.is_empty(),
            Field::Payload(bytes) => bytes.is_empty(),
            Field::Text(_) | Field::Number(_) => false,
        }
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    match u8::try_from(text.len()) {
        Ok(len @ 0..=31) => {
            out.push(0xa0 | len);
            out.extend_from_slice(text.as_bytes());
        }
        _ => put_long(out, [0xd9, 0xda, 0xdb], text.as_bytes()),
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_long(out, [0xc4, 0xc5, 0xc6], bytes);
}

/// Writes bytes with a one-, two- or four-byte length prefix.
fn put_long(out: &mut Vec<u8>, markers: [u8; 3], bytes: &[u8]) {
    let len = u32::try_from(bytes.len()).expect("events are shorter than 4 GiB");
    match (u8::try_from(len), u16::try_from(len)) {
        (Ok(len), _) => out.extend_from_slice(&[markers[0], len]),
        (_, Ok(len)) => {
            out.push(markers[1]);
            out.extend_from_slice(&len.to_be_bytes());
        }
        _ => {
            out.push(markers[2]);
            out.extend_from_slice(&len.to_be_bytes());
        }
    }
    out.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests;
