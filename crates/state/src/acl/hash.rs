//! The hash that tokens, policies and roles carry: BLAKE2b with 256 bits (RFC 7693), without a key.
//!
//! Replication compares these hashes with Consul's, so they must match exactly. They are not a security measure.

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest as _};
use bytes::Bytes;

use crate::octets::Octets;

/// Concatenates strings for hashing.
#[derive(Debug, Default)]
pub(crate) struct Content(Vec<u8>);

impl Content {
    pub(crate) fn add(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    pub(crate) fn add_number(&mut self, number: i64) {
        self.0.extend_from_slice(&number.to_le_bytes());
    }

    pub(crate) fn hash(&self) -> Octets {
        Octets(Bytes::copy_from_slice(&blake2b_256(&self.0)))
    }
}

/// Secrets are looked up by this digest, so that the time of a lookup reveals nothing about them.
pub(crate) type Digest = [u8; 32];

pub(crate) fn blake2b_256(data: &[u8]) -> Digest {
    Blake2b::<U32>::digest(data).into()
}

/// The first 16 bytes of a hash, written as a UUID.
pub(crate) fn as_uuid(hash: &Octets) -> String {
    let mut text = format!("{:032x}", hash.0.iter().take(16).fold(0, |bits, byte| bits << 8 | u128::from(*byte)));
    for at in [8, 13, 18, 23] {
        text.insert(at, '-');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::blake2b_256;

    fn hex(data: &[u8]) -> String {
        blake2b_256(data).iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn known_digests() {
        assert_eq!(hex(b""), "0e5751c026e543b2e8ab2eb06099daa1d1e5df47778f7787faab45cdf12fe3a8");
        assert_eq!(hex(b"abc"), "bddd813c634239723171ef3fee98579b94964e3bb1cb3e427262c8c068d52319");
        assert_eq!(hex(&[b'a'; 128]), "ae2aa48507885c4c950fb809b2076f959cde9f8ea6da260d9a3587df33dac450");
        assert_eq!(hex(&[b'a'; 129]), "2f64744a6de0d2c0b56e64cf6e29a5aaa255010d415d51c75ccc82f73dccd865");
        assert_eq!(hex(&[b'a'; 300]), "3c1292de00a518e36823f9ff908ac2da46be38718c018713403461df077e15f6");
    }
}
