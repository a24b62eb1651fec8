//! An error keeps its kind and its text on the way through RPC.

use std::mem::discriminant;
use std::path::{Path, PathBuf};

use acl::{Denied, Need};
use state::acl::Refused;
use wire::rpc::Fault;

use super::{Error, FIXED};

fn sent(error: &Error) -> Error {
    Error::from_text(&error.to_string())
}

fn sent_with_kind(error: Error) -> Error {
    let Fault { text, kind } = error.into();
    Error::from_remote(&kind, &text)
}

#[test]
fn between_curule_agents_the_text_does_not_decide() {
    for error in [
        state::Error::invalid("a new text").into(),
        state::Error::not_found("No cluster leader").into(),
        Error::other("the key a: ACL not found"),
        Error::other("Permission denied"),
    ] {
        assert_eq!(sent_with_kind(error.clone()), error);
    }
    for kind in ["", "of-a-later-release"] {
        assert_eq!(Error::from_remote(kind, "No cluster leader"), Error::NoLeader);
    }
}

#[test]
fn typed_errors_survive_rpc() {
    let invalid = |resource, access| state::Error::invalid(Need::parse(resource, "", access).unwrap_err()).into();
    let with_text = [
        Error::AlreadyBootstrapped("ACL bootstrap no longer allowed (reset index: 7)".to_owned()),
        Error::UnknownMethod("rpc: can't find method KVS.Zork".to_owned()),
        Error::abandoned(),
        state::Error::from(Denied::unknown_token()).into(),
        state::Error::from(Denied::because("no")).into(),
        state::Error::from(Refused::Root).into(),
        state::Error::from(Refused::NotBootstrapped).into(),
        invalid("nothing", "read"),
        invalid("node", "list"),
        invalid("key", "all"),
    ];
    for error in FIXED.map(|(error, _)| error).into_iter().chain(with_text) {
        assert_eq!(sent(&error), error);
        assert_eq!(sent_with_kind(error.clone()), error);
        assert_eq!(Error::from(tonic::Status::from(error.clone())), error);
        let forwarded_twice = format!("rpc error making call: rpc error making call: {error}");
        assert_eq!(Error::from_text(&forwarded_twice), error);
    }
}

#[test]
fn the_errors_of_a_server_have_the_same_text_here() {
    use server::Error::{Busy, LeadershipLost, NoLeader, StorageFull, TimedOut};
    for error in [Busy, LeadershipLost, NoLeader, TimedOut, StorageFull("full".to_owned())] {
        assert_eq!(Error::from(error.clone()).to_string(), error.to_string());
    }
}

#[test]
fn a_broken_connection_of_a_forwarding_server_is_an_interruption() {
    for cause in [
        "EOF",
        "unexpected EOF",
        "write tcp 10.0.0.2:41234->10.0.0.1:8300: write: connection reset by peer",
        "write tcp 10.0.0.2:41234->10.0.0.1:8300: write: broken pipe",
        "read tcp [::1]:41234->[::1]:8300: read: connection timed out",
        "tls: use of closed connection",
        "i/o deadline reached",
        "session shutdown",
        "stream closed",
        "connection reset",
        "connection write timeout",
        "keepalive timeout",
    ] {
        let text = format!("rpc error making call: {cause}");
        assert_eq!(Error::from_text(&text), Error::Interrupted(text.clone()));
    }
}

#[test]
fn names_in_a_text_do_not_change_its_kind() {
    for text in [
        r#"Unknown service "Permission denied" for check"#,
        r#"Unknown service "a: ACL not found: b" for check"#,
        "Missing node No cluster leader",
        "failed inserting node: No cluster leader",
        "failed to sign the certificate: read tcp 10.0.0.1:41234->10.0.0.9:8200: read: connection reset by peer",
    ] {
        assert_eq!(Error::from_text(text), Error::Other(text.to_owned()));
    }
    assert!(Error::from_text("failed to read the policy: Permission denied: no").lacks_permission());
    assert!(!Error::from_text("failed to resolve: ACL not found").lacks_permission());
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for path in std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if !path.file_stem().is_some_and(|name| name.to_string_lossy().ends_with("tests")) {
            if path.is_dir() { sources(&path, found) } else { found.push(path) }
        }
    }
}

/// Older releases send no kinds. This finds errors that the table lacks, and new texts that it would mistake for another kind.
#[test]
fn every_error_text_in_the_sources_keeps_its_status() {
    let mut files = Vec::new();
    for name in ["state", "server", "cluster"] {
        sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &mut files);
    }
    let kinds = [
        ("Error::invalid(", state::Error::invalid("")),
        ("Error::not_found(", state::Error::not_found("")),
        ("Error::failed(", state::Error::failed("")),
    ];
    let (mut checked, mut wrong) = (0, Vec::new());
    for source in files.iter().filter_map(|file| std::fs::read_to_string(file).ok()) {
        for (call, kind) in &kinds {
            let arguments = source.split(call).skip(1).map(|rest| rest.trim_start().trim_start_matches("format!("));
            for text in arguments.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next()) {
                let decoded = match Error::from_text(text) {
                    Error::Refused(decoded) => decoded,
                    _ => state::Error::failed(""),
                };
                checked += 1;
                if discriminant(&decoded) != discriminant(kind) {
                    wrong.push(format!("{call}{text:?})"));
                }
            }
        }
    }
    assert!(checked > 100, "only {checked} texts were found");
    assert_eq!(wrong, Vec::<String>::new(), "these get another status through RPC");
}
