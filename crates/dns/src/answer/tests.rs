//! Tests of DNS answers. Unless noted, the expected replies were recorded from Consul 1.22 with the same catalog and
//! configuration.

mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use acl::{AllowAll, Authorizer, Need, Resource};
use domain::base::iana::{Class, Rtype};
use domain::base::message_builder::AdditionalBuilder;
use domain::base::opt::UnknownOptData;
use domain::base::{Message, MessageBuilder, Name};
use domain::rdata::{A, AllRecordData};
use proptest::prelude::{Strategy, any, prop, proptest};
use rand::SeedableRng;
use rand::rngs::StdRng;
use state::catalog::{NodeService, RegisterRequest, ServiceAddress, Weights};
use state::health::HealthCheck;
use state::prepared_query::{DnsOptions, PreparedQuery, PreparedQueryRequest, ServiceQuery};
use state::{Command, Index, State};

use super::{Aliases, Context, Handled, Outcome, ReplyCache, Transport, answer, answer_and_cache};
use crate::limit::Limit;
use crate::settings::{ServiceTtls, Settings, domain};

type Text = &'static str;

/// Builds a catalog.
#[derive(Default)]
struct World {
    state: State,
}

impl World {
    fn apply(&mut self, command: Command) {
        let next = Index(self.state.applied().0 + 1);
        self.state.apply(next, command);
    }

    fn put(&mut self, node: &str, address: &str, meta: &[(Text, Text)], service: NodeService, checks: &[(Text, Text)]) {
        let of_service = service.clone();
        let checks = checks.iter().map(|(id, status)| HealthCheck {
            node: node.to_owned(),
            check_id: (*id).to_owned(),
            status: (*status).to_owned(),
            service_id: of_service.id.clone(),
            service_name: of_service.service.clone(),
            ..HealthCheck::default()
        });
        self.apply(Command::Register(RegisterRequest {
            datacenter: "dc1".into(),
            node: node.into(),
            address: address.into(),
            node_meta: Some(meta.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect()),
            checks: checks.collect(),
            service: Some(Arc::new(service)),
            ..RegisterRequest::default()
        }));
    }

    fn query(&mut self, id: &str, name: &str, service: &str, ttl: &str) {
        self.apply(Command::PreparedQuery(PreparedQueryRequest {
            op: "create".into(),
            query: PreparedQuery {
                id: id.into(),
                name: name.into(),
                service: ServiceQuery { service: service.into(), ..ServiceQuery::default() },
                dns: DnsOptions { ttl: ttl.into() },
                ..PreparedQuery::default()
            },
            ..PreparedQueryRequest::default()
        }));
    }
}

fn service(id: &str, name: &str, address: &str, port: i64) -> NodeService {
    NodeService { id: id.into(), service: name.into(), address: address.into(), port, ..NodeService::default() }
}

/// The catalog that Consul's replies were recorded with.
fn world() -> State {
    let mut world = World::default();
    world.put("vm", "127.0.0.1", &[], service("consul", "consul", "", 21401), &[]);
    let web = NodeService {
        tags: vec!["A.b".into(), "v1".into()],
        weights: Some(Weights { passing: 7, warning: 2 }),
        ..service("w1", "Web", "", 80)
    };
    world.put("one", "198.18.0.1", &[("k=x", "v`1"), ("rfc1035-a", "plain")], web, &[("c1", "warning")]);
    world.put("two", "198.18.0.2", &[], service("w2", "web", "2001:db8::7", 81), &[]);
    world.put("two", "198.18.0.2", &[], service("w2b", "web", "198.18.9.9", 82), &[("c2", "critical")]);
    let tagged = [("lan_ipv4", "198.18.9.7"), ("lan_ipv6", "2001:db8::9")];
    let tagged = tagged.map(|(tag, address)| (tag.into(), ServiceAddress { address: address.into(), port: 1 }));
    let mix = NodeService { tagged_addresses: Some(BTreeMap::from(tagged)), ..service("mix", "mix", "198.18.9.8", 82) };
    world.put("two", "198.18.0.2", &[], mix, &[]);
    world.put("three", "ext.example.com", &[], service("w3", "ext", "", 82), &[]);
    world.put("four", "one.node.consul", &[], service("w4", "loop", "web.service.consul", 82), &[]);
    world.put("five", "198.18.0.5", &[], service("w5", "self", "self.service.consul", 82), &[]);
    let mut proxy = NodeService { kind: "connect-proxy".into(), ..service("px", "web-proxy", "", 2000) };
    proxy.proxy.destination_service_name = "web".into();
    world.put("five", "198.18.0.5", &[], proxy, &[]);
    world.put("five", "198.18.0.5", &[], service("ring", "ring", "ring2.service.consul", 1), &[]);
    world.put("five", "198.18.0.5", &[], service("ring2", "ring2", "ring.service.consul", 1), &[]);
    world.put("dot.ted", "2001:db8::1", &[("a", "b")], service("dotsvc", "dotsvc", "", 9), &[]);
    let odd = NodeService { weights: Some(Weights { passing: 5, warning: 3 }), ..service("mt", "mt", "", 9) };
    world.put("maint", "198.18.0.6", &[], odd, &[("odd", "strange")]);
    for number in 0..60 {
        let (node, address) = (format!("crowd{number:02}"), format!("198.18.2.{}", number + 100));
        let meta = [("a", "b"), ("longer", "value-of-this")];
        world.put(&node, &address, &meta, service("c", "crowd", "", number + 100), &[]);
    }
    world.query("11111111-1111-1111-1111-111111111111", "pq", "web", "7s");
    world.query("11111111-1111-1111-1111-111111111112", "pq.dot", "mix", "");
    world.query("11111111-1111-1111-1111-111111111113", "none", "nope", "");
    world.state
}

fn settings() -> Settings {
    let ttls = [("*", 5), ("web", 30), ("web-*", 20)];
    let mut settings = Settings::new("dc1", "vm");
    settings.alt_domain = Some(domain("Alt.test").unwrap());
    settings.node_ttl_s = 9;
    settings.service_ttl = ServiceTtls::new(ttls.map(|(name, ttl)| (name.to_owned(), Duration::from_secs(ttl))));
    settings.enable_truncate = true;
    settings.soa.min_ttl = 11;
    settings
}

/// The state and options for test queries.
struct TestQuery {
    state: State,
    is_loaded: bool,
    settings: Settings,
    transport: Transport,
    source: IpAddr,
    udp_size: Option<u16>,
    subnet: Option<Vec<u8>>,
    aliases: Aliases,
}

impl TestQuery {
    fn new() -> Self {
        TestQuery {
            state: world(),
            is_loaded: true,
            settings: settings(),
            transport: Transport::Udp,
            source: IpAddr::from([127, 0, 0, 1]),
            udp_size: None,
            subnet: None,
            aliases: Aliases::default(),
        }
    }

    fn request(&self, name: &str, rtype: Rtype) -> Vec<u8> {
        let mut builder = MessageBuilder::new_vec();
        builder.header_mut().set_id(0x1234);
        builder.header_mut().set_rd(true);
        let mut builder = builder.question();
        builder.push((name.parse::<Name<Vec<u8>>>().unwrap(), rtype)).unwrap();
        let mut builder: AdditionalBuilder<_> = builder.additional();
        if let Some(size) = self.udp_size {
            builder
                .opt(|opt| {
                    opt.set_udp_payload_size(size);
                    opt.set_dnssec_ok(true);
                    match &self.subnet {
                        Some(octets) => opt.push(&UnknownOptData::new(8.into(), octets).unwrap()),
                        None => Ok(()),
                    }
                })
                .unwrap();
        }
        builder.finish()
    }

    fn raw(&self, request: &[u8], may: &dyn Authorizer) -> (Handled, Vec<u8>) {
        let context = Context {
            state: &self.state,
            is_loaded: self.is_loaded,
            fetched: None,
            settings: &self.settings,
            may,
            transport: self.transport,
            source: Some(self.source),
            now_s: 1_000_000,
            aliases: &self.aliases,
        };
        let mut reply = Vec::new();
        let answered = answer(&context, request, &mut StdRng::seed_from_u64(7), &mut reply);
        (answered, reply)
    }

    fn reply(&self, name: &str, rtype: Rtype) -> Vec<u8> {
        let (answered, reply) = self.raw(&self.request(name, rtype), &AllowAll);
        assert_eq!(answered.outcome, Outcome::Reply, "{name}");
        reply
    }

    /// Code, flags and records; the records of a section in order of their text.
    fn lines(&self, name: &str, rtype: Rtype) -> Vec<String> {
        lines(&self.reply(name, rtype))
    }

    #[track_caller]
    fn check(&self, question: &str, expected: &[&str]) {
        let (name, rtype) = question.split_once(' ').unwrap();
        assert_eq!(self.lines(name, rtype.parse().unwrap()), expected, "{question}");
    }

    fn limit(&self, name: &str, rtype: Rtype) -> Option<Limit> {
        self.raw(&self.request(name, rtype), &AllowAll).0.limit
    }

    /// Counts of answers and of additional records, and the size.
    fn measure(&self, name: &str, rtype: Rtype) -> (usize, usize, usize, bool) {
        let reply = self.reply(name, rtype);
        let message = Message::from_octets(&reply[..]).unwrap();
        let counts = message.header_counts();
        (counts.ancount().into(), counts.arcount().into(), reply.len(), message.header().tc())
    }
}

fn lines(reply: &[u8]) -> Vec<String> {
    let message = Message::from_octets(reply).unwrap();
    let header = message.header();
    let mut head = header.rcode().to_string();
    for (flag, set) in [("aa", header.aa()), ("tc", header.tc()), ("rd", header.rd()), ("ra", header.ra())] {
        if set {
            head.push(' ');
            head.push_str(flag);
        }
    }
    let mut lines = vec![head];
    let sections = [message.answer().unwrap(), message.authority().unwrap(), message.additional().unwrap()];
    for (mark, section) in ["", "NS ", "+ "].into_iter().zip(sections) {
        let mut records: Vec<_> = section
            .limit_to::<AllRecordData<_, _>>()
            .map(|record| record.unwrap())
            .filter(|record| record.rtype() != Rtype::OPT)
            .map(|record| {
                let (owner, ttl, rtype) = (record.owner(), record.ttl().as_secs(), record.rtype());
                let line = format!("{mark}{owner}. {ttl} {rtype} {}", record.data());
                line.trim_end_matches('.').to_owned()
            })
            .collect();
        records.sort();
        lines.append(&mut records);
    }
    lines
}

const SOA: &str = "NS consul. 11 SOA ns.consul. hostmaster.consul. 1000000 3600 600 86400 11";

const ALT_SOA: &str = "NS alt.test. 11 SOA ns.alt.test. hostmaster.alt.test. 1000000 3600 600 86400 11";
const FOUND: &str = "NOERROR aa rd";
const NOTHING: &str = "NXDOMAIN aa rd";

#[test]
fn services_answer_with_addresses() {
    let ask = TestQuery::new();
    ask.check("web.service.consul A", &[FOUND, "web.service.consul. 30 A 198.18.0.1"]);
    ask.check("web.service.consul AAAA", &[FOUND, "web.service.consul. 30 AAAA 2001:db8::7"]);
    let both = ["web.service.consul. 30 A 198.18.0.1", "web.service.consul. 30 AAAA 2001:db8::7"];
    ask.check("web.service.consul ANY", &[FOUND, both[0], both[1]]);
    ask.check("web.service.consul TXT", &[FOUND, both[0], both[1]]);
    ask.check("WEB.Service.Alt.TEST A", &[FOUND, "WEB.Service.Alt.TEST. 30 A 198.18.0.1"]);
    ask.check("web.service.dc1.consul A", &[FOUND, "web.service.dc1.consul. 30 A 198.18.0.1"]);
    ask.check("web.service.dc1.dc.consul A", &[FOUND, "web.service.dc1.dc.consul. 30 A 198.18.0.1"]);
    ask.check("a.B.web.service.consul A", &[FOUND, "a.B.web.service.consul. 30 A 198.18.0.1"]);
    ask.check("web-proxy.service.consul A", &[FOUND, "web-proxy.service.consul. 20 A 198.18.0.5"]);
    ask.check("web.connect.consul A", &[FOUND, "web.connect.consul. 30 A 198.18.0.5"]);
    ask.check("web.service.consul MX", &[FOUND, SOA]);
    ask.check("dotsvc.service.consul A", &[FOUND, SOA]);
}

#[test]
fn other_datacenters_are_asked() {
    let ask = TestQuery::new();
    for name in ["web.service.dc2", "v1.web.service.dc2.dc", "one.node.dc2", "web.connect.dc2", "pq.query.dc2"] {
        let (answered, _) = ask.raw(&ask.request(&format!("{name}.consul"), Rtype::A), &AllowAll);
        assert_eq!(answered.outcome, Outcome::Fetch, "{name}");
    }
}

#[test]
fn unknown_names_get_nxdomain() {
    let ask = TestQuery::new();
    for name in [
        "nope.service",
        "v2.web.service",
        "web.service.p.peer",
        "web.service.x.ns",
        "service",
        "web.ingress",
        "nope.connect",
        "nope.node",
        "one.node.p.peer",
        "nope.query",
        "none.query",
        "pq.query.dc1.dc",
        "c0a8001.addr",
        "c0a80001g.addr",
        "_web._tcp",
        "foo",
    ] {
        ask.check(&format!("{name}.consul A"), &[NOTHING, SOA]);
    }
    ask.check("consul A", &[NOTHING, SOA]);
    ask.check("foo.ALT.test A", &[NOTHING, ALT_SOA]);
    // Consul returns the SOA record of its main domain here, which is the wrong zone.
    ask.check("alt.test A", &[NOTHING, ALT_SOA]);
    ask.check("nope.virtual.consul A", &[FOUND]);
    ask.check("_._tcp.service.consul SRV", &["SERVFAIL aa rd"]);
}

#[test]
fn services_answer_with_srv_records() {
    let ask = TestQuery::new();
    let of_one = [
        "+ one.node.dc1.consul. 30 A 198.18.0.1",
        "+ one.node.dc1.consul. 30 TXT \"k`=x=v``1\"",
        "+ one.node.dc1.consul. 30 TXT \"plain\"",
    ];
    for name in ["web.service.consul", "_web._tcp.service.consul", "_web._tcp.consul", "_web._tcp.dc1.consul"] {
        ask.check(
            &format!("{name} SRV"),
            &[
                FOUND,
                &format!("{name}. 30 SRV 1 1 81 20010db8000000000000000000000007.addr.dc1.consul"),
                &format!("{name}. 30 SRV 1 2 80 one.node.dc1.consul"),
                "+ 20010db8000000000000000000000007.addr.dc1.consul. 30 AAAA 2001:db8::7",
                of_one[0],
                of_one[1],
                of_one[2],
            ],
        );
    }
    for name in ["_web._v1.service.consul", "_web._v1.consul", "v1.web.service.consul"] {
        let server = format!("{name}. 30 SRV 1 2 80 one.node.dc1.consul");
        ask.check(&format!("{name} SRV"), &[FOUND, &server, of_one[0], of_one[1], of_one[2]]);
    }
    ask.check(
        "dotsvc.service.Consul SRV",
        &[
            FOUND,
            "dotsvc.service.Consul. 5 SRV 1 1 9 dot.ted.node.dc1.Consul",
            "+ dot.ted.node.dc1.Consul. 5 AAAA 2001:db8::1",
            "+ dot.ted.node.dc1.Consul. 5 TXT \"a=b\"",
        ],
    );
    // An unknown status has weight 1.
    ask.check(
        "mt.service.consul SRV",
        &[FOUND, "mt.service.consul. 5 SRV 1 1 9 maint.node.dc1.consul", "+ maint.node.dc1.consul. 5 A 198.18.0.6"],
    );
}

#[test]
fn tagged_addresses_serve_their_family() {
    let ask = TestQuery::new();
    ask.check("mix.service.consul A", &[FOUND, "mix.service.consul. 5 A 198.18.9.7"]);
    ask.check("mix.service.consul AAAA", &[FOUND, "mix.service.consul. 5 AAAA 2001:db8::9"]);
    ask.check("mix.service.consul ANY", &[FOUND, "mix.service.consul. 5 AAAA 2001:db8::9"]);
    let target = "20010db8000000000000000000000009.addr.dc1.consul";
    ask.check(
        "mix.service.consul SRV",
        &[FOUND, &format!("mix.service.consul. 5 SRV 1 1 82 {target}"), &format!("+ {target}. 5 AAAA 2001:db8::9")],
    );
}

#[test]
fn warnings_are_left_out_when_only_passing_counts() {
    let mut ask = TestQuery::new();
    ask.settings.only_passing = true;
    ask.check("web.service.consul ANY", &[FOUND, "web.service.consul. 30 AAAA 2001:db8::7"]);
}

#[test]
fn nodes_answer() {
    let ask = TestQuery::new();
    let texts = ["one.node.consul. 9 TXT \"k`=x=v``1\"", "one.node.consul. 9 TXT \"plain\""];
    let aside = texts.map(|text| format!("+ {text}"));
    let address = "one.node.consul. 9 A 198.18.0.1";
    ask.check("one.node.consul A", &[FOUND, address, &aside[0], &aside[1]]);
    ask.check("one.node.consul AAAA", &[FOUND, &aside[0], &aside[1]]);
    ask.check("one.node.consul TXT", &[FOUND, texts[0], texts[1]]);
    ask.check("one.node.consul ANY", &[FOUND, address, texts[0], texts[1]]);
    ask.check("one.node.consul MX", &[FOUND]);
    ask.check("nope.node.consul MX", &[FOUND]);
    let dotted = "dot.ted.node.consul. 9 AAAA 2001:db8::1";
    ask.check("dot.ted.node.consul AAAA", &[FOUND, dotted, "+ dot.ted.node.consul. 9 TXT \"a=b\""]);
    let mut ask = ask;
    ask.settings.enable_additional_node_meta_txt = false;
    ask.check("one.node.consul A", &[FOUND, address]);
    ask.check("one.node.consul ANY", &[FOUND, address, texts[0], texts[1]]);
}

#[test]
fn names_in_place_of_addresses_are_followed_within_the_zone() {
    let mut ask = TestQuery::new();
    ask.transport = Transport::Tcp;
    ask.check("three.node.consul A", &[FOUND, "three.node.consul. 9 CNAME ext.example.com"]);
    ask.check("ext.service.consul A", &[FOUND, "ext.service.consul. 5 CNAME ext.example.com"]);
    ask.check("ext.service.consul SRV", &[FOUND, "ext.service.consul. 5 SRV 1 1 82 ext.example.com"]);
    // For a CNAME target, Consul also returns record types that were not requested.
    let alias = "four.node.consul. 9 CNAME one.node.consul";
    ask.check("four.node.consul A", &[FOUND, alias, "one.node.consul. 9 A 198.18.0.1"]);
    ask.check("four.node.consul AAAA", &[FOUND, alias]);
    let alias = "loop.service.consul. 5 CNAME web.service.consul";
    let both = ["web.service.consul. 5 A 198.18.0.1", "web.service.consul. 5 AAAA 2001:db8::7"];
    ask.check("loop.service.consul A", &[FOUND, alias, both[0]]);
    ask.check("loop.service.consul AAAA", &[FOUND, alias, both[1]]);
    ask.check("loop.service.consul ANY", &[FOUND, alias, both[0], both[1]]);
    let own_name = "five.node.dc1.consul";
    ask.check(
        "self.service.consul SRV",
        &[FOUND, &format!("self.service.consul. 5 SRV 1 1 82 {own_name}"), &format!("+ {own_name}. 5 A 198.18.0.5")],
    );
    // A CNAME loop terminates.
    ask.check(
        "ring.service.consul A",
        &[
            FOUND,
            "ring.service.consul. 5 CNAME ring2.service.consul",
            "ring.service.consul. 5 CNAME ring2.service.consul",
            "ring2.service.consul. 5 CNAME ring.service.consul",
            "ring2.service.consul. 5 CNAME ring.service.consul",
        ],
    );
}

#[test]
fn addr_names_encode_addresses() {
    let ask = TestQuery::new();
    let v4 = "c0a80001.addr.dc1.Consul. 9 A 192.168.0.1";
    ask.check("C0A80001.Addr.dc1.Consul A", &[FOUND, v4]);
    ask.check("C0A80001.Addr.dc1.Consul AAAA", &[FOUND, &format!("+ {v4}")]);
    let v6 = "20010db8000000000000000000000007.addr.consul. 9 AAAA 2001:db8::7";
    ask.check("20010db8000000000000000000000007.addr.consul AAAA", &[FOUND, v6]);
    ask.check("20010db8000000000000000000000007.addr.consul SRV", &[FOUND, &format!("+ {v6}")]);
}

#[test]
fn prepared_queries_answer() {
    let ask = TestQuery::new();
    ask.check("pq.query.consul A", &[FOUND, "pq.query.consul. 7 A 198.18.0.1"]);
    ask.check(
        "11111111-1111-1111-1111-111111111111.query.consul AAAA",
        &[FOUND, "11111111-1111-1111-1111-111111111111.query.consul. 7 AAAA 2001:db8::7"],
    );
    ask.check("pq.dot.query.dc1.consul A", &[FOUND, "pq.dot.query.dc1.consul. 5 A 198.18.9.7"]);
    ask.check("_pq.dot._tcp.query.consul A", &[FOUND, "_pq.dot._tcp.query.consul. 5 A 198.18.9.7"]);
}

#[test]
fn the_zone_has_authority_records() {
    let ask = TestQuery::new();
    let glue = "+ vm.node.dc1.consul. 9 A 127.0.0.1";
    let soa = SOA.strip_prefix("NS ").unwrap();
    ask.check("consul SOA", &[FOUND, soa, "NS consul. 9 NS vm.node.dc1.consul", glue]);
    ask.check("foo.consul SOA", &[FOUND, soa, "NS consul. 9 NS vm.node.dc1.consul", glue]);
    ask.check("consul NS", &[FOUND, "consul. 9 NS vm.node.dc1.consul", glue]);
    ask.check("CONSUL NS", &[FOUND, "CONSUL. 9 NS vm.node.dc1.consul", glue]);
    ask.check(
        "x.alt.test NS",
        &[FOUND, "alt.test. 9 NS vm.node.dc1.alt.test", "+ vm.node.dc1.alt.test. 9 A 127.0.0.1"],
    );
    ask.check("consul AXFR", &["NOTIMP aa rd"]);
    ask.check("foo.com A", &["REFUSED rd"]);
}

#[test]
fn addresses_have_names() {
    let ask = TestQuery::new();
    let one = "1.0.18.198.in-addr.arpa. 0 PTR one.node.dc1.consul";
    ask.check("1.0.18.198.in-addr.arpa PTR", &[FOUND, one]);
    ask.check("1.0.18.198.in-addr.arpa A", &[FOUND, one]);
    ask.check("1.0.18.198.in-addr.arpa SOA", &[FOUND, one, SOA]);
    ask.check("9.9.18.198.in-addr.arpa PTR", &[FOUND, "9.9.18.198.in-addr.arpa. 0 PTR web.service.dc1.consul"]);
    ask.check("200.9.18.198.in-addr.arpa PTR", &[NOTHING, SOA]);
    ask.check("18.198.in-addr.arpa PTR", &[NOTHING, SOA]);
}

#[test]
fn replies_are_truncated_to_the_client_limit() {
    let mut ask = TestQuery::new();
    // Without EDNS three answers, and one address for each.
    assert_eq!(ask.measure("crowd.service.consul", Rtype::A), (3, 0, 86, true));
    assert_eq!(ask.measure("crowd.service.consul", Rtype::SRV), (3, 3, 215, true));
    ask.settings.enable_truncate = false;
    assert_eq!(ask.measure("crowd.service.consul", Rtype::A), (3, 0, 86, false));
    ask.settings.enable_truncate = true;
    ask.settings.udp_answer_limit = 20;
    assert_eq!(ask.measure("crowd.service.consul", Rtype::A), (8, 0, 166, true));
    ask.settings.udp_answer_limit = 3;
    // With EDNS, as many as fit. Consul drops the OPT record when truncating, which fits one more answer into 520 bytes
    // but makes the client assume that EDNS is not supported.
    for (size, expected) in [(512, (3, 1, 97, true)), (520, (28, 1, 497, true)), (1050, (60, 1, 1009, false))] {
        ask.udp_size = Some(size);
        assert_eq!(ask.measure("crowd.service.consul", Rtype::A), expected, "{size}");
    }
    for (size, expected) in [(600, (9, 10, 580, true)), (1100, (17, 18, 1052, true)), (4000, (60, 61, 3589, false))] {
        ask.udp_size = Some(size);
        assert_eq!(ask.measure("crowd.service.consul", Rtype::SRV), expected, "{size}");
    }
    ask.transport = Transport::Tcp;
    assert_eq!(ask.measure("crowd.service.consul", Rtype::SRV), (60, 181, 6529, false));
    ask.settings.a_record_limit = 4;
    assert_eq!(ask.measure("crowd.service.consul", Rtype::A).0, 4);
    assert_eq!(ask.measure("crowd.service.consul", Rtype::SRV).0, 60);
    ask.settings.disable_compression = true;
    assert_eq!(ask.measure("crowd.service.consul", Rtype::A).2, 50 + 4 * (22 + 14) - 1);
}

#[test]
fn a_long_reply_stays_within_its_frame() {
    let mut world = World::default();
    for number in 0..5000_u32 {
        let address = format!("10.{}.{}.{}", number >> 16, (number >> 8) & 255, number & 255);
        world.put(&format!("node{number}"), &address, &[], service("c", "huge", "", 1), &[]);
    }
    let mut ask = TestQuery::new();
    (ask.state, ask.transport) = (world.state, Transport::Tcp);
    let (answers, additional, size, cut) = ask.measure("huge.service.consul", Rtype::SRV);
    assert!(answers == additional && (1000..=1024).contains(&answers) && size <= 65523, "{answers} {size} {cut}");
    let (answers, _, size, cut) = ask.measure("huge.service.consul", Rtype::A);
    assert!(answers > 4000 && answers < 4096 && size <= 65523 && cut, "{answers} {size} {cut}");
    assert_eq!(ask.limit("huge.service.consul", Rtype::SRV), Some(Limit::MessageSize));

    ask.transport = Transport::Udp;
    ask.udp_size = Some(65535);
    assert!((65000..=65507).contains(&ask.measure("huge.service.consul", Rtype::A).2));

    ask.source = IpAddr::from([192, 0, 2, 1]);
    for udp_size in [None, Some(0), Some(512), Some(1232), Some(4096), Some(65535)] {
        ask.udp_size = udp_size;
        for rtype in [Rtype::A, Rtype::SRV, Rtype::ANY] {
            let (answers, _, size, cut) = ask.measure("huge.service.consul", rtype);
            // The reply to a small packet is limited, too.
            let most = usize::from(udp_size.unwrap_or_default()).clamp(512, 4096);
            assert!(answers > 0 && size <= most && cut, "{udp_size:?} {rtype}: {answers} {size} {cut}");
        }
    }
}

#[test]
fn additional_records_give_way_to_a_single_answer() {
    let mut world = World::default();
    let long: Text = Box::leak("v".repeat(500).into_boxed_str());
    world.put("rich", "10.0.0.1", &[("a", "b"), ("long", long)], service("s", "s", "", 1), &[]);
    let mut ask = TestQuery::new();
    ask.state = world.state;
    let (answers, additional, size, cut) = ask.measure("rich.node.consul", Rtype::A);
    assert_eq!((answers, additional, cut), (1, 1, false));
    assert!(size <= 512);
    ask.udp_size = Some(4096);
    assert_eq!(ask.measure("rich.node.consul", Rtype::A).1, 3);
    assert_eq!(ask.lines("rich.node.consul", Rtype::A).len(), 4);
}

#[test]
fn options_are_echoed() {
    let mut ask = TestQuery::new();
    ask.udp_size = Some(1232);
    ask.subnet = Some(vec![0, 1, 24, 0, 10, 1, 2]);
    let opt = |ask: &TestQuery, name: &str| {
        let reply = ask.reply(name, Rtype::A);
        let message = Message::from_octets(reply).unwrap();
        let opt = message.opt().unwrap();
        let options = opt.opt().iter::<UnknownOptData<_>>().map(|option| option.unwrap().as_slice().to_vec());
        (opt.udp_payload_size(), opt.dnssec_ok(), options.collect::<Vec<_>>())
    };
    let global = vec![vec![0, 1, 24, 0, 10, 1, 2]];
    assert_eq!(opt(&ask, "web.service.consul"), (1232, false, global.clone()));
    assert_eq!(opt(&ask, "none.query.consul"), (1232, false, global));
    assert_eq!(opt(&ask, "pq.query.consul"), (1232, false, vec![vec![0, 1, 24, 24, 10, 1, 2]]));
    // Bits and bytes beyond the mask are not echoed.
    ask.subnet = Some(vec![0, 2, 20, 9, 0x20, 0x01, 0xff, 0xff]);
    assert_eq!(opt(&ask, "web.service.consul").2, [[0, 2, 20, 0, 0x20, 0x01, 0xf0]]);
    ask.subnet = Some(vec![0, 1, 33, 0, 10, 1, 2]);
    let (_, reply) = ask.raw(&ask.request("web.service.consul", Rtype::A), &AllowAll);
    assert_eq!(lines(&reply), ["FORMERR rd"]);
    let (refused, counts) = (Message::from_octets(&reply[..]).unwrap(), [1, 0, 0, 1]);
    let (question, opt) = (refused.header_counts(), refused.opt());
    assert_eq!([question.qdcount(), question.ancount(), question.nscount(), question.arcount()], counts);
    // Consul leaves it out.
    assert!(opt.is_some());
}

#[test]
fn invalid_requests_are_rejected() {
    let ask = TestQuery::new();
    let request = ask.request("web.service.consul", Rtype::A);
    let change = |change: &dyn Fn(&mut Vec<u8>)| {
        let mut request = request.clone();
        change(&mut request);
        let (answered, reply) = ask.raw(&request, &AllowAll);
        (answered.outcome == Outcome::Reply).then_some(reply)
    };
    // A reply gets no reply.
    assert_eq!(change(&|request| request[2] |= 0x80), None);
    assert_eq!(change(&|request| request.truncate(11)), None);
    let bare = |flags: [u8; 2]| Some(vec![0x12, 0x34, flags[0], flags[1], 0, 0, 0, 0, 0, 0, 0, 0]);
    assert_eq!(change(&|request| request[2] |= 0x08), bare([0x89, 0x04]));
    for count in [0, 2] {
        assert_eq!(change(&|request| request[5] = count), bare([0x81, 0x01]));
    }
    assert_eq!(change(&|request| request[7] = 2), bare([0x81, 0x01]));
    assert_eq!(change(&|request| request.truncate(20)), bare([0x81, 0x01]));
    // Flags are echoed, except AA and the reserved bits.
    assert_eq!(change(&|request| request.splice(2..6, [0x2e, 0x6a, 0, 1]).for_each(drop)), bare([0xaa, 0x24]));
    // A pointer to itself.
    assert_eq!(change(&|request| request.splice(12.., [0xc0, 12, 0, 1, 0, 1]).for_each(drop)), bare([0x81, 0x01]));
    // NOTIFY is answered like a query, except for the RD flag.
    let notified = change(&|request| request[2] |= 0x20).unwrap();
    assert_eq!(lines(&notified), ["NOERROR aa", "web.service.consul. 30 A 198.18.0.1"]);
}

#[test]
fn upstream_resolvers_are_named_but_not_asked() {
    let mut ask = TestQuery::new();
    ask.settings.recursors.push(([127, 0, 0, 1], 53).into());
    let outcome = |ask: &TestQuery, name: &str, rtype| {
        let (answered, reply) = ask.raw(&ask.request(name, rtype), &AllowAll);
        (answered.outcome, lines(&reply))
    };
    let failed = vec!["SERVFAIL rd ra".to_owned()];
    assert_eq!(outcome(&ask, "foo.com", Rtype::A), (Outcome::Recurse, failed.clone()));
    assert_eq!(outcome(&ask, "200.9.18.198.in-addr.arpa", Rtype::PTR), (Outcome::Recurse, failed.clone()));
    assert_eq!(outcome(&ask, "web.service.consul", Rtype::DS), (Outcome::Recurse, failed));
    assert_eq!(outcome(&ask, "foo.consul", Rtype::A).1[0], "NXDOMAIN aa rd ra");
    let external: Name<_> = crate::name::from_text("ext.example.com").unwrap();
    let alias = "ext.service.consul. 5 CNAME ext.example.com".to_owned();
    let wanted = Outcome::Resolve(vec![external.clone()], Rtype::A);
    let head = "NOERROR aa rd ra".to_owned();
    assert_eq!(outcome(&ask, "ext.service.consul", Rtype::A), (wanted.clone(), vec![head.clone(), alias.clone()]));
    assert_eq!(outcome(&ask, "ext.service.consul", Rtype::SRV).0, wanted);
    assert_eq!(outcome(&ask, "three.node.consul", Rtype::A).0, wanted);
    for name in ["ext.service.consul", "three.node.consul"] {
        assert_eq!(outcome(&ask, name, Rtype::AAAA).0, Outcome::Resolve(vec![external.clone()], Rtype::AAAA));
    }
    // Known names complete the answer; an unreadable answer is an empty one.
    ask.aliases.learn(external.clone(), Some(b"nonsense"));
    assert_eq!(outcome(&ask, "ext.service.consul", Rtype::A), (Outcome::Reply, vec![head.clone(), alias.clone()]));
    let mut upstream = MessageBuilder::new_vec().question();
    upstream.push((&external, Rtype::A)).unwrap();
    let mut upstream = upstream.answer();
    for last in 1..=7 {
        upstream.push((&external, Class::IN, 77, A::from_octets(10, 0, 0, last))).unwrap();
    }
    ask.aliases.learn(external, Some(&upstream.finish()));
    let (complete, shown) = outcome(&ask, "ext.service.consul", Rtype::SRV);
    assert_eq!(complete, Outcome::Reply);
    // All records, with the upstream TTL. Consul gives five to clients without EDNS.
    assert_eq!(shown.len(), 2 + 7);
    assert_eq!(shown[2], "+ ext.example.com. 77 A 10.0.0.1");
    ask.transport = Transport::Tcp;
    let (_, shown) = outcome(&ask, "three.node.consul", Rtype::A);
    assert!(shown.contains(&"ext.example.com. 77 A 10.0.0.7".to_owned()), "{shown:?}");
}

#[test]
fn a_question_is_passed_on_even_if_it_does_not_ask_for_recursion() {
    let mut ask = TestQuery::new();
    ask.settings.recursors.push(([127, 0, 0, 1], 53).into());
    let outcome = |name: &str, rtype| {
        let mut request = ask.request(name, rtype);
        request[2] &= !1;
        let (answered, reply) = ask.raw(&request, &AllowAll);
        (answered.outcome, lines(&reply))
    };
    assert_eq!(outcome("foo.com", Rtype::A).0, Outcome::Recurse);
    assert_eq!(outcome("200.9.18.198.in-addr.arpa", Rtype::PTR).0, Outcome::Recurse);
    // Our own answers are complete: resolvers that know us as the server of the zone do not ask for recursion.
    assert!(matches!(outcome("ext.service.consul", Rtype::A).0, Outcome::Resolve(..)));
}

#[test]
fn no_nxdomain_before_the_state_is_loaded() {
    let mut ask = TestQuery::new();
    (ask.state, ask.is_loaded) = (State::default(), false);
    let names = ["web.service.consul", "one.node.consul", "pq.query.consul", "web.connect.consul"];
    for name in names.into_iter().chain(["1.0.18.198.in-addr.arpa"]) {
        for rtype in [Rtype::A, Rtype::PTR, Rtype::ANY] {
            let lines = ask.lines(name, rtype);
            assert!(lines[0].starts_with("SERVFAIL ") || lines[0] == FOUND, "{name} {rtype}: {lines:?}");
        }
    }
    assert_eq!(ask.lines("consul", Rtype::NS)[0], "SERVFAIL aa rd");
    // A name that encodes its address needs no state.
    ask.check("c0a80001.addr.consul A", &[FOUND, "c0a80001.addr.consul. 9 A 192.168.0.1"]);
    // Queries for other zones are still forwarded.
    ask.settings.recursors.push(([127, 0, 0, 1], 53).into());
    let asked = ask.raw(&ask.request("1.0.18.198.in-addr.arpa", Rtype::PTR), &AllowAll);
    assert_eq!(asked.0.outcome, Outcome::Recurse);
}

/// Grants everything but one node.
struct Without(Text);

impl Authorizer for Without {
    fn allows(&self, need: Need<'_>) -> bool {
        need.resource != Resource::Node(self.0)
    }

    fn accessor(&self) -> Option<&str> {
        None
    }
}

#[test]
fn acls_hide_records() {
    let ask = TestQuery::new();
    let see = |name, rtype| lines(&ask.raw(&ask.request(name, rtype), &Without("one")).1);
    assert_eq!(see("one.node.consul", Rtype::A), [NOTHING, SOA]);
    assert_eq!(see("v1.web.service.consul", Rtype::A), [NOTHING, SOA]);
    assert_eq!(see("1.0.18.198.in-addr.arpa", Rtype::PTR), [NOTHING, SOA]);
    assert_eq!(see("web.service.consul", Rtype::ANY), [FOUND, "web.service.consul. 30 AAAA 2001:db8::7"]);
}

/// The addresses of a reply in their order, and the reply without them.
fn dealt(reply: &[u8]) -> (Vec<[u8; 4]>, Vec<u8>) {
    let message = Message::from_octets(reply).unwrap();
    let records = message.answer().unwrap().limit_to::<A>();
    let addresses: Vec<_> = records.map(|record| record.unwrap().data().addr().octets()).collect();
    let mut rest = reply.to_vec();
    for address in &addresses {
        let at = rest.windows(4).position(|window| window == address).unwrap();
        rest[at..at + 4].fill(0);
    }
    (addresses, rest)
}

#[test]
fn a_cached_reply_matches_a_fresh_one() {
    let mut ask = TestQuery::new();
    let mut rng = StdRng::seed_from_u64(7);
    for (udp_size, compressed) in
        [(None, true), (None, false), (Some(600), true), (Some(4096), true), (Some(4096), false)]
    {
        (ask.udp_size, ask.settings.disable_compression) = (udp_size, !compressed);
        let (state, settings) = (Arc::new(ask.state.clone()), Arc::new(ask.settings.clone()));
        let mut kept = ReplyCache::default();
        kept.renew(&state, &settings);
        let (mut request, mut reply) = (ask.request("crowd.service.consul", Rtype::A), Vec::new());
        assert_eq!(kept.write_cached(&request, &mut rng, &mut reply), None);
        let source = Some(IpAddr::from([127, 0, 0, 1]));
        let (may, transport, aliases) = (&AllowAll, Transport::Udp, &ask.aliases);
        let context = Context {
            state: &state,
            is_loaded: true,
            fetched: None,
            settings: &settings,
            may,
            transport,
            source,
            now_s: 1,
            aliases,
        };
        let answered = answer_and_cache(&context, &request, &mut rng, &mut reply, &mut kept);
        let (made, like) = dealt(&reply);
        let (mut all, mut firsts) = (BTreeSet::new(), BTreeSet::new());
        for id in 0..2000_u16 {
            request[..2].copy_from_slice(&id.to_be_bytes());
            assert_eq!(kept.write_cached(&request, &mut rng, &mut reply), Some(answered.subject));
            assert_eq!(reply[..2], request[..2]);
            reply[..2].copy_from_slice(&like[..2]);
            let (addresses, rest) = dealt(&reply);
            assert_eq!(rest, like, "{udp_size:?} {compressed}");
            assert_eq!(BTreeSet::from_iter(&addresses).len(), made.len(), "each once");
            firsts.insert(addresses[0]);
            all.extend(addresses);
        }
        // The chance that one of 60 addresses never comes first in 2000 draws is 10^-13.
        assert_eq!((all.len(), firsts.len()), (60, 60));
        // A resolver that varies the letter case would fill the cache.
        let varied = ask.request("CrOwd.service.consul", Rtype::A);
        answer_and_cache(&context, &varied, &mut rng, &mut reply, &mut kept);
        assert_eq!(kept.write_cached(&varied, &mut rng, &mut reply), None);
        kept.renew(&state, &settings);
        assert!(kept.write_cached(&request, &mut rng, &mut reply).is_some());
        // An equal state in a different allocation.
        kept.renew(&Arc::new(ask.state.clone()), &settings);
        assert!(kept.write_cached(&request, &mut rng, &mut reply).is_none());
    }
}

#[test]
fn replies_without_a_template_are_not_cached() {
    let mut ask = TestQuery::new();
    (ask.udp_size, ask.subnet) = (Some(1232), Some(vec![0, 1, 24, 0, 198, 18, 0]));
    let with_option = ask.request("crowd.service.consul", Rtype::A);
    ask.subnet = None;
    let mut rng = StdRng::seed_from_u64(7);
    let (state, settings) = (Arc::new(ask.state.clone()), Arc::new(ask.settings.clone()));
    let mut is_kept_as = |request: &[u8], may: &dyn Authorizer| {
        let (mut kept, mut reply) = (ReplyCache::default(), Vec::new());
        kept.renew(&state, &settings);
        let (transport, aliases, source) = (Transport::Udp, &ask.aliases, Some(IpAddr::from([127, 0, 0, 1])));
        let context = Context {
            state: &state,
            is_loaded: true,
            fetched: None,
            settings: &settings,
            may,
            transport,
            source,
            now_s: 1,
            aliases,
        };
        let answered = answer_and_cache(&context, request, &mut rng, &mut reply, &mut kept);
        let dealt = kept.write_cached(request, &mut rng, &mut reply);
        assert!(dealt.is_none_or(|subject| subject == answered.subject));
        dealt.is_some()
    };
    assert!(!is_kept_as(&with_option, &AllowAll), "seldom the same twice");
    let mut is_kept = |name: &str, rtype, may: &dyn Authorizer| is_kept_as(&ask.request(name, rtype), may);
    assert!(is_kept("crowd.service.consul", Rtype::A, &AllowAll));
    assert!(is_kept("mix.service.consul", Rtype::AAAA, &AllowAll));
    assert!(!is_kept("crowd.service.consul", Rtype::A, &Without("one")), "some tokens may not see it");
    assert!(!is_kept("web.service.consul", Rtype::ANY, &AllowAll), "two families");
    assert!(!is_kept("web.service.consul", Rtype::SRV, &AllowAll));
    assert!(!is_kept("ext.service.consul", Rtype::A, &AllowAll), "an alias");
    assert!(!is_kept("loop.service.consul", Rtype::A, &AllowAll), "an alias within the zone");
    assert!(!is_kept("nope.service.consul", Rtype::A, &AllowAll), "the zone's serial number is the time");
    assert!(!is_kept("pq.query.consul", Rtype::A, &AllowAll), "depends on the client");
}

/// Names made of both meaningful and arbitrary labels.
fn names() -> impl Strategy<Value = Vec<u8>> {
    let words = "web crowd ring loop ext one three pq dc1 dc2 dc peer _tcp _web service node query addr connect \
                 virtual ingress consul CONSUL alt test arpa in-addr c0a80001 1 198";
    let word = prop::sample::select(words.split(' ').collect::<Vec<_>>());
    let label = word.prop_map(|word| word.as_bytes().to_vec());
    let odd = prop::collection::vec(any::<u8>(), 1..64);
    prop::collection::vec(proptest::prop_oneof![9 => label, 1 => odd], 0..8).prop_map(|labels| {
        let mut wire = Vec::new();
        for label in labels {
            wire.push(u8::try_from(label.len()).unwrap());
            wire.extend_from_slice(&label);
        }
        wire.push(0);
        wire
    })
}

fn readable_and_bounded(ask: &TestQuery, request: &[u8]) {
    let (answered, reply) = ask.raw(request, &AllowAll);
    if answered.outcome == Outcome::Ignore {
        return;
    }
    readable_and_alike_when_kept(ask, request, &reply);
    assert_eq!(reply[..2], request[..2]);
    let message = Message::from_octets(&reply[..]).unwrap();
    assert!(message.header().qr());
    assert!(message.iter().all(|record| record.is_ok()));
    let offered =
        Message::from_octets(request).ok().and_then(|request| request.opt()).map(|opt| opt.udp_payload_size());
    let most = usize::from(offered.unwrap_or_default()).max(512);
    // One record may be too long, several may not.
    assert!(message.header_counts().ancount() <= 1 || reply.len() <= most);
}

/// A cached reply equals a fresh one, except for the order of its addresses.
fn readable_and_alike_when_kept(ask: &TestQuery, request: &[u8], made: &[u8]) {
    let (state, settings, mut rng) = (Arc::default(), Arc::new(ask.settings.clone()), StdRng::seed_from_u64(8));
    let (mut kept, mut reply) = (ReplyCache::default(), Vec::new());
    kept.renew(&state, &settings);
    let (may, transport, now_s) = (&AllowAll, ask.transport, 1_000_000);
    let (source, aliases) = (Some(IpAddr::from([127, 0, 0, 1])), &ask.aliases);
    let context = Context {
        state: &ask.state,
        is_loaded: true,
        fetched: None,
        settings: &settings,
        may,
        transport,
        source,
        now_s,
        aliases,
    };
    answer_and_cache(&context, request, &mut rng, &mut reply, &mut kept);
    assert_eq!(reply.len(), made.len());
    if kept.write_cached(request, &mut rng, &mut reply).is_some() {
        let sorted = |reply: &[u8]| {
            let mut octets = reply.to_vec();
            octets.sort_unstable();
            (reply[..12].to_vec(), octets)
        };
        // Large services return a random subset; small ones differ only in order.
        if Message::from_octets(made).unwrap().header_counts().ancount() < 3 {
            assert_eq!(sorted(&reply), sorted(made));
        }
        assert_eq!(reply.len(), made.len());
    }
}

proptest! {
    #[test]
    fn upstream_bytes_of_any_kind_do_no_harm(
        mut answer in prop::collection::vec(any::<u8>(), 12..200),
        count in 0_u8..4,
    ) {
        // Enough of a header that records are read.
        answer[4..8].copy_from_slice(&[0, 0, 0, count]);
        let mut aliases = Aliases::default();
        aliases.learn(crate::name::from_text("ext.example.com").unwrap(), Some(&answer));
    }

    #[test]
    fn bytes_of_any_kind_do_no_harm(request in prop::collection::vec(any::<u8>(), 0..300)) {
        let ask = ASK.with(|ask| ask.clone());
        readable_and_bounded(&ask, &request);
    }

    #[test]
    fn names_of_any_kind_are_answered(
        name in names(),
        rtype in proptest::prop_oneof![prop::sample::select(vec![1_u16, 2, 6, 12, 16, 28, 33, 255, 252]), any::<u16>()],
        bits in any::<u8>(),
        tail in proptest::prop_oneof![
            prop::strategy::Just(Vec::new()),
            any::<u16>().prop_map(|size| [&[0, 0, 41][..], &size.to_be_bytes(), &[0; 6]].concat()),
            prop::collection::vec(any::<u8>(), 0..40),
        ],
    ) {
        let ask = ASK.with(|ask| ask.clone());
        let mut request = vec![9, 9, bits & 0x7f, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(!tail.is_empty())];
        request.extend_from_slice(&name);
        request.extend_from_slice(&rtype.to_be_bytes());
        request.extend_from_slice(&[0, 1]);
        request.extend_from_slice(&tail);
        readable_and_bounded(&ask, &request);
    }
}

thread_local! {
    static ASK: std::rc::Rc<TestQuery> = std::rc::Rc::new(TestQuery::new());
}
