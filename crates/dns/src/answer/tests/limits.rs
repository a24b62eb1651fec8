//! What clients and the log learn when a reply is incomplete or an error. Consul differs in these cases.

use acl::AllowAll;
use domain::base::Message;
use domain::base::iana::Rtype;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::{TestQuery, World, service};
use crate::answer::{Context, ReplyCache, Transport, answer_and_cache};
use crate::limit::Limit;

#[test]
fn the_size_for_one_client_is_not_cached_for_another() {
    let mut world = World::default();
    for number in 0..300 {
        let address = format!("10.0.{}.{}", number / 256, number % 256);
        world.put(&format!("node{number}"), &address, &[], service("c", "large", "", 1), &[]);
    }
    let mut ask = TestQuery::new();
    ask.udp_size = Some(8192);
    let request = ask.request("large.service.consul", Rtype::A);
    let mut rng = StdRng::seed_from_u64(7);

    let near = ["127.0.0.1", "::1", "10.1.1.1", "::ffff:172.16.0.1", "100.64.0.1", "fd00::1", "fe80::1", "0.0.0.0"];
    let far = ["192.0.2.1", "::ffff:192.0.2.1", "100.128.0.1", "2001:db8::1"];
    for source in near.into_iter().chain(far) {
        let context = Context {
            state: &world.state,
            is_loaded: true,
            fetched: None,
            settings: &ask.settings,
            may: &AllowAll,
            transport: Transport::Udp,
            source: source.parse().ok(),
            now_s: 1,
            aliases: &ask.aliases,
        };
        let mut kept = ReplyCache::default();
        let mut reply = Vec::new();
        let limit = answer_and_cache(&context, &request, &mut rng, &mut reply, &mut kept).limit;

        let is_far = far.contains(&source);
        assert_eq!((reply.len() <= 4096, limit), (is_far, is_far.then_some(Limit::PublicClient)), "{source}");
        assert_eq!(kept.write_cached(&request, &mut rng, &mut reply), None, "{source}");
    }
}

#[test]
fn a_limit_is_reported_unless_the_settings_or_the_tc_flag_explain_it() {
    let mut ask = TestQuery::new();
    assert_eq!(ask.limit("ring.service.consul", Rtype::A), Some(Limit::Aliases));

    ask.udp_size = Some(600);
    assert_eq!(ask.limit("crowd.service.consul", Rtype::A), None);
    ask.settings.enable_truncate = false;
    assert_eq!(ask.limit("crowd.service.consul", Rtype::A), Some(Limit::OfferedSize));
    ask.udp_size = None;
    assert_eq!(ask.limit("crowd.service.consul", Rtype::A), None);

    let mut world = World::default();
    world.put("one", "10.0.0.1", &[], service("odd", "odd", "a..b", 1), &[]);
    ask.state = world.state;
    for rtype in [Rtype::A, Rtype::SRV] {
        assert_eq!(ask.limit("odd.service.consul", rtype), Some(Limit::InvalidName));
    }
}

#[test]
fn errors_keep_the_opt_record() {
    let mut ask = TestQuery::new();
    ask.udp_size = Some(1232);
    let check = |request: Vec<u8>, code: &str| {
        let reply = Message::from_octets(ask.raw(&request, &AllowAll).1).unwrap();
        assert_eq!(reply.header().rcode().to_string(), code);
        assert_eq!(reply.opt().map(|opt| opt.udp_payload_size()), Some(1232), "{code}");
    };

    check(ask.request("foo.com", Rtype::A), "REFUSED");
    check(ask.request("consul", Rtype::AXFR), "NOTIMP");
    check(ask.request("_._tcp.service.consul", Rtype::SRV), "SERVFAIL");

    let mut other_opcode = ask.request("consul", Rtype::A);
    other_opcode[2] |= 0x08;
    check(other_opcode, "NOTIMP");

    let mut no_question = ask.request(".", Rtype::A);
    no_question[5] = 0;
    no_question.drain(12..17);
    check(no_question, "FORMERR");
}
