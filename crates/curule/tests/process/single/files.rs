//! User-supplied files: definitions with minor errors, other text encodings, invalid certificates.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use conformance::{free_port, json};

use crate::harness::Home;

/// Runs a command that needs no agent, or finds it by its flags.
fn run(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_curule")).args(arguments).output().expect("the command runs")
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_small_fault_in_a_definition_is_no_reason_not_to_start() {
    let home = Home::dev()
        .config("service { name = \"everywhere\" port = 81 address = \"0.0.0.0\" }")
        .config("service { name = \"shouting\" check { ttl = \"30s\" status = \"Passing\" } }")
        .config("service { name = \"odd\" check { ttl = \"30s\" status = \"fine\" } }")
        .config("check { id = \"disk\" ttl = \"30s\" }")
        .config("recursors = [\"localhost\"] encrypt = \"AAAAAAAAAAAAAAAAAAAAAA==\\n\"");
    let agent = home.start();
    assert_eq!(agent.get("/v1/agent/services").json()["everywhere"]["Address"], "0.0.0.0");
    let checks = agent.get("/v1/agent/checks").json();
    assert_eq!(checks["service:shouting"]["Status"], "passing");
    assert_eq!(checks["service:odd"]["Status"], "critical");
    assert_eq!(checks["disk"]["CheckID"], "disk");
    let log = home.logged("Consul agent running!");
    for words in [
        "service \"everywhere\": clients cannot connect to the address 0.0.0.0",
        "service \"shouting\": the status \"Passing\" is none of passing, warning and critical",
    ] {
        assert!(log.contains(words), "{words} is not in\n{log}");
    }
}

#[test]
fn a_file_that_cannot_be_used_is_named_with_its_setting() {
    let samples = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../net/src/tls/samples");
    let identity = |cert: &str, key: &str| {
        let file = |name: &str| samples.join(name).display().to_string();
        format!("tls {{ https {{ cert_file = {:?} key_file = {:?} }} }}", file(cert), file(key))
    };
    for (config, words) in [
        ("log_file = \"/nowhere/agent.log\"".to_owned(), vec!["log_file", "/nowhere/agent.log", "no such file"]),
        ("tls { defaults { ca_file = \"/nowhere.pem\" } }".to_owned(), vec!["tls.", "/nowhere.pem", "no such file"]),
        ("tls { defaults { ca_path = \"/nowhere\" } }".to_owned(), vec!["tls.", "/nowhere", "no such file"]),
        (identity("version-1.pem", "encrypted.key"), vec!["tls.https", "encrypted.key", "is encrypted"]),
        (identity("rsa-1024.pem", "rsa-1024.key"), vec!["tls.https", "rsa-1024.key", "1024 bits"]),
        (identity("rsa-1024.pem", "version-1.key"), vec!["tls.https", "version-1.key", "does not match"]),
    ] {
        let home = Home::dev().config(&config);
        let refusal = home.refused();
        // The configuration may be meant for another machine, so it is still valid.
        home.write("valid/data.hcl", "data_dir = \"/nowhere\" bind_addr = \"127.0.0.1\"");
        home.write("valid/file.hcl", &config);
        let validated = run(&["validate", &home.path().join("valid").display().to_string()]);
        assert!(validated.status.success(), "{validated:?}");
        for word in words {
            assert!(refusal.contains(word), "{config}: {word:?} is not in\n{refusal}");
            assert!(said(&validated).contains(word), "{config}: {word:?} is not in\n{}", said(&validated));
        }
    }
    let https = format!("-https-port={}", free_port());
    Home::dev().flag(https).config(&identity("version-1.pem", "version-1.key")).start();
}

#[test]
fn commands_read_files_as_they_were_saved() {
    let home = Home::dev();
    let agent = home.start();
    let address = format!("-http-addr={}", agent.http);
    let file = |name: &str, bytes: &[u8]| {
        let path = home.path().join(name);
        fs::write(&path, bytes).expect("the home can be written");
        path.display().to_string()
    };
    let entry = "Kind = \"service-defaults\"\r\nName = \"shop\"\r\nMeta { town = \"Köln\" }\r\n";
    let written = run(&["config", "write", &address, &file("entry.hcl", &utf16(entry))]);
    assert!(written.status.success(), "{written:?}");
    assert_eq!(agent.get("/v1/config/service-defaults/shop").json()["Meta"]["town"], "Köln");

    let latin: Vec<u8> = entry.chars().map(|c| u8::try_from(u32::from(c)).expect("Latin-1 has it")).collect();
    let refused = run(&["config", "write", &address, &file("latin.hcl", &latin)]);
    assert!(!refused.status.success());
    assert!(said(&refused).contains("latin.hcl: At 3:17: illegal UTF-8 encoding"), "{}", said(&refused));

    let exported = "[{\"key\": \"a\", \"flags\": 0, \"value\": \"Yg==\"},]";
    let imported = run(&["kv", "import", &address, &format!("@{}", file("kv.json", &utf16(exported)))]);
    assert!(imported.status.success(), "{imported:?}");
    agent.get("/v1/kv/a?raw").expect(200, "b");
    // The value is stored byte for byte.
    let put = run(&["kv", "put", &address, "raw", &format!("@{}", file("value", &latin))]);
    assert!(put.status.success(), "{put:?}");
    assert_eq!(agent.get("/v1/kv/raw?raw").send().body, latin);

    let service = file("service.JSON", &utf16("{\"service\": {\"name\": \"web\", \"port\": 80,},}"));
    let registered = run(&["services", "register", &address, &service]);
    assert!(registered.status.success(), "{registered:?}");
    assert_eq!(agent.get("/v1/agent/services").json()["web"]["Port"], 80);
}

#[test]
fn unsupported_features_are_not_reported_as_invalid() {
    let home = Home::dev();
    let agent = home.start();
    let entry = json!({"Kind": "control-plane-request-limit", "Name": "edge"});
    let text = agent.put_json("/v1/config", &entry).send().text();
    assert!(text.contains("not supported yet") && !text.contains("nvalid"), "{text}");
    let resource = run(&["resource", "list"]);
    assert!(!resource.status.success() && said(&resource).contains("not supported yet"), "{resource:?}");
}

#[test]
fn a_persisted_token_overriding_the_configured_one_is_logged() {
    let acl = |agent: &str| {
        format!("acl {{ enabled = true enable_token_persistence = true tokens {{ agent = {agent:?} }} }}")
    };
    let home = Home::durable().config(&acl("11111111-1111-1111-1111-111111111111"));
    fs::create_dir_all(home.data_dir()).expect("the home can be written");
    fs::write(home.data_dir().join("acl-tokens.json"), "{\"agent\":\"22222222-2222-2222-2222-222222222222\"}")
        .expect("the home can be written");
    let _agent = home.start();
    let log = home.logged("token present in both the configuration and persisted token store");
    assert!(log.contains("\"agent\"") && !log.contains("22222222-2222"), "{log}");
}

#[test]
fn a_second_client_agent_in_a_data_directory_warns() {
    const WARNING: &str = "another agent uses this data directory";
    let home = crate::fixture::client_home("c1", "", &[]);
    home.start_alone().crash();
    let _first = home.start_alone();
    let other = Home::bare().flag(format!("-data-dir={}", home.data_dir().display()));
    let _second = other.start_alone();
    other.logged(WARNING);
    assert!(!home.log().contains(WARNING));
}
