//! A hash that is the same in every process and version (FNV-1a), for noticing that something has changed. It is not
//! cryptographic, so access must never depend on it.

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0100_0000_01b3;

/// The hash of a sequence of byte strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub u64);

impl Fingerprint {
    pub const EMPTY: Fingerprint = Fingerprint(OFFSET);

    /// Appends a byte string.
    #[must_use]
    pub fn and(self, part: &[u8]) -> Fingerprint {
        let length = (part.len() as u64).to_le_bytes();
        Fingerprint(length.iter().chain(part).fold(self.0, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(PRIME)))
    }
}
