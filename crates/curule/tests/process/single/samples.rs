//! The files in `samples/` are reduced from published configurations. Each one is accepted, or rejected with its cause.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use conformance::{Agent, free_port};

use self::Expected::{Bound, Command as Runs, Invalid, Refused, Starts, Valid, Warns};
use crate::harness::{Home, files_in, wait_until};
use crate::netns::{in_own_network, run};

const TOKEN: &str = "11111111-2222-3333-4444-555555555555";

enum Expected {
    /// `validate` accepts it without a warning.
    Valid,
    /// `validate` fails with these words.
    Invalid(&'static str),
    /// The agent does not start, and logs these words.
    Refused(&'static str),
    /// The agent starts, and this route shows these words.
    Starts(&'static str, &'static str),
    /// With its default ports, the agent starts and logs these words.
    Warns(&'static str),
    /// On a host with 10.0.0.5 on `eth0` and no default route: the bind address, then the client addresses.
    Bound(&'static str),
    /// This command prints these words.
    Command(&'static str, &'static str),
}

const SAMPLES: &[(&str, Expected)] = &[
    ("address-backticks.hcl", Bound("10.0.0.5 [127.0.0.1]")),
    ("address-by-network.hcl", Bound("10.0.0.5 [127.0.0.1]")),
    ("api-gateway.hcl", Runs("config write ", "Config entry written: api-gateway/edge")),
    ("auto-encrypt-client.hcl", Valid),
    ("cert-enc.json", Refused("the private key is encrypted")),
    ("cert-mism.json", Refused("private key does not match public key")),
    ("cert-small.json", Refused("1024 bits is too small")),
    ("cert-v1.json", Starts("/v1/agent/self", "version-1.pem")),
    ("check-status.json", Starts("/v1/agent/checks", "\"passing\"")),
    ("check-with-id-only.json", Starts("/v1/agent/checks", "\"disk\"")),
    ("cipher-typo.json", Refused("ECDHE-RSA-AES256-GCM-SHA384")),
    ("client-addresses.hcl", Bound("10.0.0.5 [127.0.0.1, 10.0.0.5]")),
    ("cloud-join.hcl", Invalid("foo")),
    ("default-policy-typo.hcl", Refused("Deny")),
    ("encrypt-line-end.json", Starts("/v1/operator/keyring", "\"AAAAAAAAAAAAAAAAAAAAAA==\"")),
    ("envoy-extension.hcl", Runs("config write ", "Config entry written: service-defaults/shop")),
    ("grpc-with-tls.json", Warns("ports.grpc is off")),
    ("json-in-hcl.hcl", Valid),
    ("latin1-entry.hcl", Runs("config write ", "At 4:12: illegal UTF-8 encoding")),
    ("log-file.hcl", Refused("/no-such-folder/agent.log")),
    ("missing-ca.json", Refused("/no-such-ca.pem")),
    ("nothing-to-warn-about.hcl", Valid),
    ("policy.json", Runs("acl policy create -name=shop -rules=@", "\"shop/\"")),
    ("private-ip-without-default-route.hcl", Bound("10.0.0.5 [127.0.0.1]")),
    ("recovery-token-acl-off.hcl", Starts("/v1/agent/services", "\"shop\"")),
    ("recursor-name.json", Starts("/v1/agent/self", "\"localhost")),
    ("secrets-in-self.hcl", Starts("/v1/agent/self", "X-Api-Key")),
    ("service-address.json", Starts("/v1/agent/services", "\"0.0.0.0\"")),
];

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn sample(name: &str) -> PathBuf {
    path("tests/process/single/samples").join(name)
}

/// A sample with its placeholders filled in.
fn filled(home: &Home, name: &str) -> String {
    let text = fs::read_to_string(sample(name)).expect("the sample exists").replace("@PORT@", &free_port().to_string());
    home.write(name, &text.replace("@TLS@", path("../net/src/tls/samples").to_str().expect("the path is UTF-8")))
        .display()
        .to_string()
}

fn home_with(name: &str) -> Home {
    let home = Home::durable().flag("-bootstrap-expect=0").flag("-bootstrap");
    let file = filled(&home, name);
    home.flag(format!("-config-file={file}"))
}

fn output(command: &mut Command) -> String {
    let output = command.output().expect("the binary runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn validate(name: &str) -> String {
    let home = Home::bare();
    let base = home.write("base.hcl", "data_dir = \"/nowhere\" bind_addr = \"127.0.0.1\"");
    output(Command::new(env!("CARGO_BIN_EXE_curule")).arg("validate").arg(base).arg(filled(&home, name)))
}

fn run_with(command: &str, name: &str) -> String {
    let home = Home::dev().config(&format!("acl {{ enabled = true tokens {{ initial_management = {TOKEN:?} }} }}"));
    let agent = home.start();
    output(
        Command::new(env!("CARGO_BIN_EXE_curule"))
            .args(format!("{command}{name}").split(' '))
            .current_dir(sample(""))
            .env("CONSUL_HTTP_ADDR", agent.http.to_string())
            .env("CONSUL_HTTP_TOKEN", TOKEN),
    )
}

#[test]
fn every_sample_has_the_expected_result() {
    assert_eq!(files_in(&sample("")), SAMPLES.iter().map(|(name, _)| sample(name)).collect::<Vec<_>>());
    let mut wrong = Vec::new();
    for (name, expected) in SAMPLES {
        let mut check = |text: String, is_right: &dyn Fn(&str) -> bool| {
            if !is_right(&text) {
                wrong.push(format!("{name}: {text}"));
            }
        };
        match expected {
            Valid => check(validate(name), &|text| text == "Configuration is valid!\n"),
            Invalid(words) => check(validate(name), &|text| text.contains("validation failed") && text.contains(words)),
            Refused(words) => check(home_with(name).refused(), &|text| text.contains(words)),
            Runs(command, words) => check(run_with(command, name), &|text| text.contains(words)),
            Starts(route, words) => {
                let home = home_with(name);
                let agent = home.start();
                check(agent.get(route).header("X-Consul-Token", TOKEN).status(200).text(), &|text| {
                    text.contains(words)
                });
                check(agent.get("/v1/agent/self").json()["DebugConfig"].to_string(), &|text| {
                    !text.contains("visible-")
                });
            }
            Warns(_) | Bound(_) => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn templates_find_the_address() {
    in_own_network(|_| {
        for line in ["link delete control", "link add eth0 up type bridge", "address add 10.0.0.5/16 dev eth0"] {
            run(&format!("ip {line}"));
        }
        for (name, expected) in SAMPLES {
            let Bound(expected) = expected else { continue };
            let flags = config::Flags::parse(&[format!("-config-file={}", sample(name).display())]).unwrap();
            let addresses = config::load_here(flags).unwrap().runtime.addresses;
            assert_eq!(format!("{} {:?}", addresses.bind, addresses.client), *expected, "{name}");
        }
    });
}

#[test]
fn ambiguous_ports_stay_closed() {
    in_own_network(|_| {
        for (name, expected) in SAMPLES {
            let Warns(words) = expected else { continue };
            let home = Home::bare();
            let flags = ["agent", "-dev", "-config-file", &filled(&home, name)];
            let api = Agent::at(([127, 0, 0, 1], 8500).into(), None);
            let _agent = home.spawn(api, Command::new(env!("CARGO_BIN_EXE_curule")).args(flags));
            wait_until(words, || home.log().contains(words) && home.log().contains("agent running"));
        }
    });
}
