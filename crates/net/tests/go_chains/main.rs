//! Compares our verifier with Go's `crypto/x509`, on the chains that the Go program in this folder generates.
//!
//! No certificate here has an IPv4-mapped address. Go refuses those, but Consul 1.16 and our verifier accept them.
//!
//! `CHAINS_SEED` selects other chains, and `CHAINS_COUNT` sets their number.

#![expect(clippy::disallowed_methods, reason = "a test may wait for a program")]

use std::collections::BTreeMap;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conformance::{Missing, skipped};
use net::tls::x509::{Demand, Fault, Purpose, Refusal, Roots};

/// Each release of Go changes some rules.
const GO_VERSION: &str = "go1.27";
const ACCEPTED: &str = "ok";
const UNKNOWN_AUTHORITY: &str = "x509: certificate signed by unknown authority";

struct Case<'a> {
    /// What was done to a valid chain, joined by `+`.
    changes: &'a str,
    theirs: &'a str,
    ours: Result<(), Refusal>,
}

#[test]
fn generated_chains_get_the_verdict_of_go() {
    if !go().arg("version").output().is_ok_and(|it| String::from_utf8_lossy(&it.stdout).contains(GO_VERSION)) {
        return skipped(Missing::Other(&format!("{GO_VERSION} is missing; install it from go.dev")));
    }
    let seed = std::env::var("CHAINS_SEED").unwrap_or_else(|_| "1".to_owned());
    let count = std::env::var("CHAINS_COUNT").unwrap_or_else(|_| "10000".to_owned());

    let output = go().args(["run", ".", "-seed", &seed, "-count", &count]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let cases: Vec<_> = str::from_utf8(&output.stdout).unwrap().lines().map(judge).collect();
    assert_eq!(cases.len().to_string(), count);

    let wrong: Vec<_> = (1..)
        .zip(&cases)
        .filter(|(_, case)| !case.agrees())
        .map(|(line, Case { changes, theirs, ours })| format!("line {line}, {changes}: {ours:?}, but Go: {theirs}"))
        .collect();
    assert!(wrong.is_empty(), "seed {seed}: {} differ\n{}", wrong.len(), wrong[..wrong.len().min(40)].join("\n"));

    let mut verdicts = BTreeMap::<_, [usize; 2]>::new();
    for case in cases.iter().filter(|case| !case.changes.contains('+')) {
        verdicts.entry(case.changes).or_default()[usize::from(case.ours.is_ok())] += 1;
    }
    assert!(verdicts.values().flatten().all(|count| *count >= 20), "a change lacks bad or good chains: {verdicts:?}");
}

fn go() -> Command {
    let mut command = Command::new("go");
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/go_chains"));
    command.envs([("GOTOOLCHAIN", "local"), ("CGO_ENABLED", "0"), ("GODEBUG", "")]);
    command
}

fn judge(line: &str) -> Case<'_> {
    let fields: Vec<_> = line.split('\t').collect();
    let [changes, now, is_client, host, sent, trusted, theirs] = fields[..] else { panic!("malformed line: {line}") };
    let decode = |list: &str| -> Vec<_> {
        list.split_whitespace().map(|text| STANDARD.decode(text).expect("it is base64")).collect()
    };

    let sent = decode(sent);
    let demand = Demand {
        purpose: if is_client == "true" { Purpose::Client } else { Purpose::Server },
        host: Some(host).filter(|host| !host.is_empty()),
        now: now.parse().expect("it is a number"),
    };
    Case { changes, theirs, ours: Roots::new(&decode(trusted)).verify(&sent[0], &sent[1..], demand) }
}

impl Case<'_> {
    fn agrees(&self) -> bool {
        let Err(refusal) = &self.ours else { return self.theirs == ACCEPTED };

        // If a chain has several faults, each side may name another.
        let has_one_fault = !self.changes.contains('+') && !matches!(self.changes, "damage" | "paths");
        self.theirs != ACCEPTED && (!has_one_fault || is_same_reason(refusal, self.theirs))
    }
}

fn is_same_reason(ours: &Refusal, theirs: &str) -> bool {
    match ours.fault {
        // Go leaves out a malformed root without a word.
        Fault::Malformed(_) if ours.authority.is_some() => theirs == UNKNOWN_AUTHORITY,
        Fault::Malformed(_) => theirs.starts_with("unreadable"),
        Fault::UnknownAuthority => theirs == UNKNOWN_AUTHORITY || theirs.contains("verification"),
        Fault::Expired { .. } => theirs.contains("is after"),
        Fault::NotYetValid { .. } => theirs.contains("is before"),
        Fault::MayNotSign(_) => theirs.contains("cannot sign") || theirs.contains("not authorized to sign other"),
        Fault::ConstrainedName(_) => theirs.contains("not authorized to sign for this name"),
        Fault::RsaSize(_) => theirs.contains("weak key"),
        Fault::Policies => theirs.contains("invalid policies"),
        Fault::InsecureAlgorithm(_) => theirs.contains("insecure algorithm"),
        Fault::UnknownAlgorithm | Fault::UnknownKey => theirs.contains("unimplemented"),
        _ => theirs.contains(&ours.fault.to_string()),
    }
}
