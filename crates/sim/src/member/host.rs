//! One host: its grant, its clock, and how it judges the other end of a connection.

use acl::Secret;
use ca::{Certificate, PrivateKey};
use rand::{Rng, RngExt as _};
use state::State;
use state::member::{Grant, Standing, key_id};

use super::Planted;

pub(super) struct Host {
    pub key: String,
    pub grant: Grant,
    /// Its own certificate, and the roots that it sends along.
    pub chain: Vec<Certificate>,
    /// A server's own copy.
    pub state: Option<State>,
    pub is_on: bool,
    pub off_until: i64,
    pub clock_offset: i64,
    pub wrong_until: i64,
    /// The generation that it has told the leader.
    pub confirmed: u64,
}

pub(super) fn new_key(dice: &mut impl Rng) -> PrivateKey {
    let mut scalar: [u8; 32] = dice.random();
    scalar[0] &= 0x7f;

    let der = [&b"\x30\x31\x02\x01\x01\x04\x20"[..], &scalar, b"\xa0\x0a\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07"];
    PrivateKey::from_pem(&Secret::new(ca::to_pem("EC PRIVATE KEY", &der.concat()))).expect("this is a key on P-256")
}

impl Host {
    /// Whether this host accepts a peer that shows `chain`.
    pub(super) fn accepts(&self, chain: &[Certificate], as_server: bool, now: i64, planted: Planted) -> bool {
        let own = &chain[0];
        let is_valid = (own.not_before..=own.not_after).contains(&(now + self.clock_offset));

        match self.grant.standing(&key_id(&own.key_digest()), self.state.as_ref()) {
            Standing::Expelled => false,
            Standing::Client if as_server => false,
            Standing::Server | Standing::Client => is_valid || planted != Planted::StrictDates,
            Standing::Unknown { root } => {
                let anchor = chain.iter().skip(1).position(|sent| key_id(&sent.key_digest()) == root);
                let leads_to = |at: usize| chain[..at + 2].windows(2).all(|pair| pair[0].is_issued_by(&pair[1]));
                is_valid && anchor.is_some_and(leads_to)
            }
        }
    }

    /// Whether each can read the other's gossip.
    pub(super) fn gossips_with(&self, other: &Host) -> bool {
        let reads = |one: &Host, other: &Host| one.grant.gossip.all().any(|key| *key == other.grant.gossip.primary);
        reads(self, other) && reads(other, self)
    }
}
