//! The authority with several servers, client agents and datacenters.

use conformance::json;

use super::{ROOT, ROOTS, TOKEN, WEB, active_root, configure, get, next_leaf, rotate, text, trusts};
use crate::clusters::datacenters::{federate, pool, server};
use crate::harness::{Home, wait_until};
use crate::single::commands::run;

#[test]
fn a_new_leader_signs_with_the_same_root() {
    let quick = r#"autopilot { server_stabilization_time = "1ms" }"#;
    let (_home, first) = server("dc1", "a1", quick, None);
    let (_home, second) = server("dc1", "a2", quick, Some(&first));
    get(&second, ROOTS);
    let root = rotate(&second);
    wait_until("the second server leads", || run(&first, "", &["operator", "raft", "transfer-leader"]).0 == 0);
    assert!(trusts(&root, &get(&first, WEB)));
    assert_eq!(active_root(&second), root);
}

#[test]
fn a_client_without_servers_serves_a_leaf_only_until_it_expires() {
    let (_home, server) = server("dc1", "a1", "", None);
    let home = Home::bare().flag(format!("-retry-join={}", pool(&server, false)));
    let data = format!("-data-dir={}", home.data_dir().display());
    let home = home.flag(data);
    let client = home.start_alone();
    let lasting = ["/v1/agent/connect/ca/leaf/db", "/v1/agent/connect/ca/roots"];
    let leaf = lasting.map(|path| get(&client, path))[0].clone();
    configure(&client, "consul", json!({"LeafCertTTL": "64s", "SkipValidate": true})).status(200);
    get(&client, WEB);
    server.crash();
    wait_until("the short-lived leaf is withdrawn", || client.get(WEB).header(TOKEN, ROOT).send().code == 500);
    assert_eq!(lasting.map(|path| get(&client, path))[0], leaf);
}

#[test]
fn a_secondary_datacenter_follows_the_root_and_signs_on_its_own() {
    let config = r#"primary_datacenter = "dc1""#;
    let ((_one, primary), (_other, secondary)) = (server("dc1", "a1", config, None), server("dc2", "b1", config, None));
    federate(&secondary, &primary);
    let (old_root, old_leaf) = (active_root(&primary), get(&secondary, WEB));
    assert!(trusts(&old_root, &old_leaf));
    assert_eq!(get(&primary, &format!("{WEB}?dc=dc2"))["ServiceURI"], old_leaf["ServiceURI"]);
    assert!(text(&old_leaf["ServiceURI"]).contains(text(&get(&primary, ROOTS)["TrustDomain"])));

    let root = rotate(&primary);
    let leaf = next_leaf(&secondary, &old_leaf).json();
    assert!(trusts(&root, &leaf) && trusts(&old_root, &leaf));
    primary.crash();
    assert!(trusts(&root, &get(&secondary, "/v1/agent/connect/ca/leaf/db")));
}

#[test]
fn an_intermediate_is_renewed_after_half_of_its_lifetime() {
    let config = r#"primary_datacenter = "dc1"
        connect { ca_config { intermediate_cert_ttl = "126s" leaf_cert_ttl = "4s" SkipValidate = true } }"#;
    let ((_one, primary), (_other, secondary)) = (server("dc1", "a1", config, None), server("dc2", "b1", config, None));
    federate(&secondary, &primary);
    let first = active_root(&secondary);
    wait_until("another key signs", || active_root(&secondary)["SigningKeyID"] != first["SigningKeyID"]);
    wait_until("its leaves are valid", || trusts(&first, &get(&secondary, WEB)));
}
