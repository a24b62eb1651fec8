//! Decides whether a peer's certificates are trusted, by the rules of Go's `crypto/x509`. Consul uses those, and they
//! differ in both directions from the rules of the public web, which rustls has.
//!
//! Invariants: nothing is accepted that Go refuses (`tests/go_chains` compares the two). The verdict depends only on
//! the arguments, and its cost has a limit.
//! Not here: the proof that the peer has its key (`../verifier.rs`), and revocation, which Go does not check either.

mod certificate;
mod constraints;
mod der;
mod extensions;
mod host;
mod key;
mod names;
mod policies;
mod refusal;
mod search;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use self::certificate::Certificate;
pub(super) use self::host::check_host;
pub use self::refusal::{Fault, Refusal};

/// The peer's side of the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Server,
    Client,
}

/// What a peer's certificate must be good for.
#[derive(Clone, Copy, Debug)]
pub struct Demand<'a> {
    pub purpose: Purpose,
    /// A host name or an IP address. `None` accepts all.
    pub host: Option<&'a str>,
    /// In Unix seconds.
    pub now: i64,
}

/// The trusted certificates. They are parsed again for each use, because most of a system's roots are never used.
#[derive(Debug, Default)]
pub struct Roots {
    by_subject: BTreeMap<Vec<u8>, Vec<Root>>,
    /// Malformed ones vouch for nobody. They are kept by subject, to explain a refusal.
    malformed: BTreeMap<Vec<u8>, Refusal>,
}

#[derive(Debug)]
struct Root {
    der: Vec<u8>,
    key_id: Vec<u8>,
}

impl Roots {
    /// Takes certificates in DER.
    #[must_use]
    pub fn new(trusted: &[impl AsRef<[u8]>]) -> Roots {
        let mut roots = Roots::default();
        for der in distinct(trusted) {
            roots.add(der);
        }
        roots
    }

    /// Verifies a peer's own certificate. `others` are those that it has sent along, in any order.
    pub fn verify(&self, own: &[u8], others: &[impl AsRef<[u8]>], demand: Demand<'_>) -> Result<(), Refusal> {
        let leaf = Certificate::parse(own)?;
        let others = distinct(others).map(Certificate::parse).collect::<Result<Vec<_>, _>>()?;
        others.iter().chain([&leaf]).try_for_each(|sent| sent.key.check_not_huge())?;

        leaf.check_usable(demand.now)?;
        if let Some(host) = demand.host {
            check_host(&leaf, host)?;
        }

        if self.named(leaf.subject.der).iter().any(|root| root.der == own) {
            return Ok(leaf.check_purpose(demand.purpose)?);
        }
        search::find_chain(self, &leaf, &others, demand)
    }

    /// The distinguished names, in DER.
    pub(super) fn subjects(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.by_subject.keys()
    }

    /// Why the first malformed certificate was left out.
    pub(super) fn first_malformed(&self) -> Option<&Refusal> {
        self.malformed.values().next()
    }

    fn add(&mut self, der: &[u8]) {
        match Certificate::parse(der) {
            Ok(parsed) => {
                let root = Root { der: der.to_vec(), key_id: parsed.extensions.key_id.to_vec() };
                self.by_subject.entry(parsed.subject.der.to_vec()).or_default().push(root);
            }
            Err(fault) => {
                let Ok((_, lenient)) = x509_parser::parse_x509_certificate(der) else { return };
                let refusal = Refusal { fault, authority: Some(lenient.subject().to_string()) };
                self.malformed.insert(lenient.subject().as_raw().to_vec(), refusal);
            }
        }
    }

    fn named(&self, subject: &[u8]) -> &[Root] {
        self.by_subject.get(subject).map_or(&[], Vec::as_slice)
    }
}

fn distinct(certificates: &[impl AsRef<[u8]>]) -> impl Iterator<Item = &[u8]> {
    let mut seen = BTreeSet::new();
    certificates.iter().map(AsRef::as_ref).filter(move |der| seen.insert(*der))
}
