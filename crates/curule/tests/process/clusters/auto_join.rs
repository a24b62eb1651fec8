//! Agents that find others through the API of a cloud.

use std::io::{Read, Write};
use std::net::TcpListener;

use conformance::json;

use crate::harness::{Home, wait_until};

/// A fake Kubernetes API with one pod at this local port. Runs until the process exits.
fn cluster_with_a_pod_at(port: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        let pod = format!(
            r#"{{"items": [{{"metadata": {{"annotations": {{"consul.hashicorp.com/auto-join-port": "{port}"}}}},
                "status": {{"phase": "Running", "podIP": "127.0.0.1"}}}}]}}"#
        );
        for mut stream in listener.incoming().flatten() {
            let _ = stream.read(&mut [0; 4096]);
            let length = pod.len();
            let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{pod}");
        }
    });
    format!("http://{address}")
}

#[test]
fn an_agent_joins_discovered_addresses() {
    let (first, second) = (Home::dev(), Home::dev().flag("-node=second"));
    let first = first.start();
    let port = first.get("/v1/agent/members").json()[0]["Port"].as_u64().expect("it has one");
    let api = cluster_with_a_pod_at(port);
    let second = second.config(&format!("retry_join = [\"provider=k8s label_selector='app=consul' endpoint={api}\"]"));
    let second = second.start();
    wait_until("they have met", || second.get("/v1/agent/members").json().as_array().is_some_and(|all| all.len() == 2));
}

#[test]
fn a_kubeconfig_with_values_of_the_wrong_type_works_and_the_log_names_them() {
    let (first, home) = (Home::dev(), Home::dev().flag("-node=second"));
    let first = first.start();
    let api = cluster_with_a_pod_at(first.get("/v1/agent/members").json()[0]["Port"].as_u64().expect("it has one"));

    let kubeconfig = format!(
        "current-context: a\ncontexts: [{{ name: a, context: {{ cluster: c, user: u }} }}]\n\
         clusters: [{{ name: c, cluster: {{ server: '{api}', insecure-skip-tls-verify: 'yes', proxy-url: null }} }}]\n\
         users: [{{ name: u, user: {{ token: 20270110202701, as: a, as-groups: b, as-user-extra: {{ c: [d] }}, \
         exec: {{ provideClusterInfo: yes, args: [e], env: [{{ name: f, value: g }}, {{ name: h, value: 1 }}] }} }} }}]"
    );
    let kubeconfig = home.write("kubeconfig", &kubeconfig);
    let home = home.config(&format!("retry_join = [\"provider=k8s kubeconfig={}\"]", kubeconfig.display()));
    let second = home.start();
    wait_until("they have met", || second.get("/v1/agent/members").json().as_array().is_some_and(|all| all.len() == 2));

    let log = home.logged(
        "\"clusters[0].cluster.insecure-skip-tls-verify must be true or false, without quotes; \
         users[0].user.token must be text; users[0].user.as-groups must be a list; \
         users[0].user.exec.env[1].value must be text\"",
    );
    assert!(!log.contains("20270110202701"), "{log}");
}

#[test]
fn the_log_names_the_sections_of_a_kubeconfig_that_have_the_wrong_type() {
    let home = Home::dev();
    let kubeconfig = home.write(
        "kubeconfig",
        "current-context: missing\ncontexts: [{ name: a, context: { user: 1 } }]\nclusters: { name: c }\n\
         users: [a, { name: 1, user: b }, { user: { exec: aws, auth-provider: { config: [] } } }, \
         { user: { as-user-extra: { s3cret: c }, exec: { provideClusterInfo: off } } }]",
    );
    let home = home.config(&format!("retry_join = [\"provider=k8s kubeconfig={}\"]", kubeconfig.display()));
    let home = home.under(&["env", "-u", "KUBERNETES_SERVICE_HOST"]);
    let _agent = home.start();

    let log = home.logged(
        "\"contexts[0].context.user must be text; clusters must be a list; users[0] must be a map; \
         users[1].name must be text; users[1].user must be a map; users[2].user.auth-provider.config must be a map; \
         users[2].user.exec must be a map; users[3].user.as-user-extra.* must be a list\"",
    );
    assert!(!log.contains("s3cret"), "{log}");
}

#[test]
fn an_unknown_cloud_is_refused_without_its_arguments() {
    let home = Home::dev().config("retry_join = [\"provider=vsphere password=s3cret\"]");
    let said = home.refused();
    assert!(said.contains("retry_join: cloud auto-join with provider=vsphere is not supported yet"), "{said}");
    assert!(!said.contains("s3cret"), "{said}");
}

#[test]
fn srv_records_name_hosts_and_ports_also_if_they_need_tcp() {
    let home = Home::dev().config("dns_config { enable_truncate = true }");
    let agent = home.start();
    let dns = agent.get("/v1/agent/self").json()["DebugConfig"]["DNSPort"].clone();
    let text = format!("provider=srv service=serf domain=service.consul. endpoint=127.0.0.1:{dns}");
    let runtime = tokio::runtime::Runtime::new().expect("there are threads");
    let find = || runtime.block_on(discover::addresses(&text, &|_| None));
    assert!(find().is_err_and(|error| error.ends_with("NXDOMAIN")));
    // Forty records do not fit into a datagram.
    for port in 1..=40 {
        let service = json!({ "Service": "serf", "ID": port.to_string(), "Port": port });
        agent
            .put_json("/v1/catalog/register", &json!({ "Node": "a", "Address": "127.0.0.1", "Service": service }))
            .status(200);
        let found = find().expect("there are records");
        assert!(found.len() == port && found.contains(&format!("a.node.dc1.consul:{port}")), "{found:?}");
    }
}

#[test]
fn the_join_api_asks_no_provider() {
    let home = Home::dev();
    // A provider would complain about its missing arguments.
    home.start().put("/v1/agent/join/provider=srv", "").status(500).contains("Failed to resolve provider=srv");
}

#[test]
fn a_provider_of_consul_is_a_warning_beside_another_way_to_join() {
    let home = Home::dev();
    let first = home.start();
    let with = |provider: &str| {
        let list =
            format!(r#"retry_join = ["provider={provider} password=s3cret", "{}"]"#, crate::fixture::lan(&first));
        Home::dev().flag("-node=second").config(&list)
    };
    assert!(with("vspehre").refused().contains("provider=vspehre"));
    let home = with("vsphere");
    let second = home.start();
    wait_until("they have met", || second.get("/v1/agent/members").json().as_array().is_some_and(|all| all.len() == 2));
    assert!(!home.logged("provider=vsphere is not supported yet").contains("s3cret"));
}
