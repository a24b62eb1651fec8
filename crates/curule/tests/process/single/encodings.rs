//! Every kind of file that commands read, in every encoding that editors and shells write. A file is either read
//! correctly, or rejected with the cause and the position while nothing changes.

use std::fs::{self, File};
use std::process::Command;

use conformance::Agent;

use crate::harness::Home;

const TOKEN: &str = "11111111-2222-3333-4444-555555555555";

/// The command, the file's name, its text, and the route that shows the result. `NAME` differs for each run.
const SAMPLES: [(&str, &str, &str, &str); 7] = [
    (
        "acl policy create -name=NAME -rules=@",
        "policy.hcl",
        "# A policy.\nkey \"Köln\" {\n  policy = \"read\"\n}\n",
        "/v1/acl/policy/name/NAME",
    ),
    (
        "acl policy create -name=NAME -rules=@",
        "policy.json",
        "{\"key\": {\n\"Köln\": {\"policy\": \"read\"}}}\n",
        "/v1/acl/policy/name/NAME",
    ),
    (
        "config write ",
        "entry.hcl",
        "Kind = \"service-defaults\" # An entry.\nMeta { town = \"Köln\" }\nName = \"NAME\"\n",
        "/v1/config/service-defaults/NAME",
    ),
    (
        "config write ",
        "entry.json",
        "{\"Kind\": \"service-defaults\", \"Name\": \"NAME\",\n\"Meta\": {\"town\": \"Köln\"}}\n",
        "/v1/config/service-defaults/NAME",
    ),
    (
        "kv import @",
        "kv.json",
        "[{\"key\": \"NAME/first\", \"value\": \"\"},\n{\"key\": \"NAME/Köln\", \"value\": \"Yg==\"}]\n",
        "/v1/kv/NAME/?keys",
    ),
    (
        "services register ",
        "service.hcl",
        "service { # A service.\n  tags = [\"Köln\"]\n  name = \"NAME\"\n}\n",
        "/v1/agent/service/NAME",
    ),
    (
        "services register ",
        "service.json",
        "{\"service\": {\"name\": \"NAME\",\n\"tags\": [\"Köln\"]}}\n",
        "/v1/agent/service/NAME",
    ),
];

type Encode = fn(&str) -> Vec<u8>;

const READABLE: [(&str, Encode); 7] = [
    ("utf8", |text| text.into()),
    ("utf8-bom", |text| format!("\u{feff}{text}").into()),
    ("crlf", |text| text.replace('\n', "\r\n").into()),
    ("cr", |text| text.replace('\n', "\r").into()),
    ("powershell", |text| utf16(&format!("\u{feff}{text}").replace('\n', "\r\n"), u16::to_le_bytes)),
    ("utf16le", |text| utf16(text, u16::to_le_bytes)),
    ("utf16be-bom", |text| utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
];

fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(bytes_of).collect()
}

fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).expect("the sample fits Latin-1")).collect()
}

fn home() -> Home {
    Home::dev()
        .config(&format!("acl {{ enabled = true tokens {{ initial_management = {TOKEN:?} default = {TOKEN:?} }} }}"))
}

/// Runs a command with the file in its directory and on its standard input. The error is its output.
fn run(home: &Home, agent: &Agent, command: &str, file: &str, bytes: &[u8]) -> Result<(), String> {
    let path = home.path().join(file);
    fs::write(&path, bytes).expect("the home is writable");
    let output = Command::new(env!("CARGO_BIN_EXE_curule"))
        .args(command.split(' '))
        .env("CONSUL_HTTP_ADDR", agent.http.to_string())
        .current_dir(home.path())
        .stdin(File::open(path).expect("it was just written"))
        .output()
        .expect("the binary runs");
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

#[test]
fn unicode_is_read_from_files_and_from_standard_input() {
    let home = home();
    let agent = home.start();
    for (command, file, text, route) in SAMPLES {
        let mut commands = vec![format!("{command}{file}")];
        if !command.starts_with("services") {
            commands.push(format!("{}-", command.trim_end_matches('@')));
        }
        for (source, command) in commands.iter().enumerate() {
            for (encoding, encode) in READABLE {
                let name = format!("{file}-{encoding}-{source}").replace('.', "-");
                let named = |text: &str| text.replace("NAME", &name);
                assert_eq!(run(&home, &agent, &named(command), file, &encode(&named(text))), Ok(()), "{name}");
                let stored = agent.get(named(route)).status(200).text();
                assert!(stored.contains("Köln") && !stored.contains('\u{feff}'), "{name}: {stored}");
            }
        }
    }
}

#[test]
fn latin_1_is_rejected_with_its_position() {
    let home = home();
    let agent = home.start();
    for (command, file, text, route) in SAMPLES {
        let error = run(&home, &agent, &format!("{command}{file}"), file, &latin1(text)).unwrap_err();
        let column = text.lines().nth(1).unwrap().find('ö').unwrap() + 1;
        let expected = format!("{file}: At 2:{column}: illegal UTF-8 encoding (byte 0xf6): save the text as UTF-8");
        assert!(error.contains(&expected), "{expected} is not in {error}");
        assert_ne!(agent.get(route).send().code, 200, "{file} was stored");
    }
}
