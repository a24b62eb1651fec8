//! Cipher suites that rustls lacks and some old servers need: AES in CBC mode with HMAC-SHA1, over TLS 1.2 with ECDHE
//! (RFC 5246, section 6.2.3.2). These are the four that Go offers. AES and the HMAC are those of aws-lc.
//!
//! Invariants: they are offered only if the settings ask for it, and as the last choice. A record with wrong padding
//! fails like one with a wrong HMAC, and records of one size cost the same number of hashed blocks.
//! Not here: constant time. Which bytes are read depends on the padding, so only health checks use these suites. Key
//! exchange with RSA, which rustls cannot do.

use std::sync::LazyLock;

use aws_lc_rs::cipher::{self, DecryptingKey, DecryptionContext, EncryptingKey, UnboundCipherKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;
use rustls::crypto::aws_lc_rs::cipher_suite::{
    TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
};
use rustls::crypto::cipher::{
    AeadKey, InboundOpaqueMessage, InboundPlainMessage, KeyBlockShape, MessageDecrypter, MessageEncrypter,
    OutboundOpaqueMessage, OutboundPlainMessage, PrefixedPayload, Tls12AeadAlgorithm, UnsupportedOperationError,
    make_tls12_aad,
};
use rustls::{CipherSuite, ConnectionTrafficSecrets, Error, SupportedCipherSuite, Tls12CipherSuite};

const BLOCK_BYTES: usize = 16;
const MAC_BYTES: usize = 20;
/// The sequence number, type, version and length, which are hashed before the text.
const HEADER_BYTES: usize = 13;
const HASH_BLOCK_BYTES: usize = 64;
/// SHA-1 ends its input with at least one byte of padding and eight of length.
const HASH_END_BYTES: usize = 9;
const PADDING_BYTES_MAX: usize = 256;
/// The maximum plaintext size of a record.
const TEXT_BYTES_MAX: usize = 1 << 14;

/// The suites in order of preference.
static SUITES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
    let rsa = &TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256;
    let ecdsa = &TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
    let suites = [
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA, ecdsa, &AES_256_SHA1),
        (CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA, rsa, &AES_256_SHA1),
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA, ecdsa, &AES_128_SHA1),
        (CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA, rsa, &AES_128_SHA1),
    ];
    // Everything except for the protection of records is taken from a suite that rustls has.
    let built = suites.into_iter().filter_map(|(suite, like, records)| {
        let SupportedCipherSuite::Tls12(like) = like else { return None };
        let common = rustls::CipherSuiteCommon {
            suite,
            hash_provider: like.common.hash_provider,
            confidentiality_limit: u64::MAX,
        };
        let (prf_provider, kx, sign) = (like.prf_provider, like.kx, like.sign);
        Some(Tls12CipherSuite { common, prf_provider, kx, sign, aead_alg: records })
    });
    built.collect()
});

static AES_128_SHA1: Records = Records { key_bytes: 16 };
static AES_256_SHA1: Records = Records { key_bytes: 32 };

pub(super) fn suites() -> impl Iterator<Item = SupportedCipherSuite> {
    SUITES.iter().map(SupportedCipherSuite::Tls12)
}

/// How records are protected.
struct Records {
    key_bytes: usize,
}

/// The keys of one direction.
struct Keys {
    aes: &'static cipher::Algorithm,
    cipher: Vec<u8>,
    mac: hmac::Key,
}

impl Records {
    fn keys(&self, mac_key: &[u8], cipher_key: &[u8]) -> Keys {
        let aes = if self.key_bytes == cipher::AES_128_KEY_LEN { &cipher::AES_128 } else { &cipher::AES_256 };
        Keys { aes, cipher: cipher_key.to_vec(), mac: hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, mac_key) }
    }
}

/// A key block of these suites holds the keys of both HMACs before those of both ciphers. rustls names the first two
/// "keys" and the others "fixed IVs", and gives them in this order.
impl Tls12AeadAlgorithm for Records {
    fn encrypter(&self, mac_key: AeadKey, cipher_key: &[u8], _extra: &[u8]) -> Box<dyn MessageEncrypter> {
        Box::new(self.keys(mac_key.as_ref(), cipher_key))
    }

    fn decrypter(&self, mac_key: AeadKey, cipher_key: &[u8]) -> Box<dyn MessageDecrypter> {
        Box::new(self.keys(mac_key.as_ref(), cipher_key))
    }

    fn key_block_shape(&self) -> KeyBlockShape {
        KeyBlockShape { enc_key_len: MAC_BYTES, fixed_iv_len: self.key_bytes, explicit_nonce_len: 0 }
    }

    fn extract_keys(
        &self,
        _key: AeadKey,
        _iv: &[u8],
        _explicit: &[u8],
    ) -> Result<ConnectionTrafficSecrets, UnsupportedOperationError> {
        Err(UnsupportedOperationError)
    }
}

impl MessageEncrypter for Keys {
    fn encrypt(&mut self, message: OutboundPlainMessage<'_>, sequence: u64) -> Result<OutboundOpaqueMessage, Error> {
        let text_bytes = message.payload.len();
        let record_bytes = self.encrypted_payload_len(text_bytes);
        let mut payload = PrefixedPayload::with_capacity(record_bytes);
        payload.extend_from_slice(&[0; BLOCK_BYTES]);
        payload.extend_from_chunks(&message.payload);
        let header = make_tls12_aad(sequence, message.typ, message.version, text_bytes);
        let tag = self.tag(&header, &payload.as_ref()[BLOCK_BYTES..]);
        payload.extend_from_slice(tag.as_ref());
        // Each byte of the padding is the length of the padding minus one.
        let padding = record_bytes - payload.as_ref().len();
        let last = u8::try_from(padding - 1).map_err(|_| Error::EncryptError)?;
        payload.extend_from_slice(&vec![last; padding]);
        let (iv, blocks) = payload.as_mut().split_at_mut(BLOCK_BYTES);
        self.encrypt_blocks(iv, blocks).map_err(|_| Error::EncryptError)?;
        Ok(OutboundOpaqueMessage::new(message.typ, message.version, payload))
    }

    fn encrypted_payload_len(&self, text_bytes: usize) -> usize {
        BLOCK_BYTES + (text_bytes + MAC_BYTES + 1).next_multiple_of(BLOCK_BYTES)
    }
}

impl MessageDecrypter for Keys {
    fn decrypt<'a>(
        &mut self,
        mut message: InboundOpaqueMessage<'a>,
        sequence: u64,
    ) -> Result<InboundPlainMessage<'a>, Error> {
        let (kind, version) = (message.typ, message.version);
        let (iv, sealed) = message.payload.split_at_mut_checked(BLOCK_BYTES).ok_or(Error::DecryptError)?;
        if sealed.len() <= MAC_BYTES || !sealed.len().is_multiple_of(BLOCK_BYTES) {
            return Err(Error::DecryptError);
        }
        self.decrypt_blocks(iv, sealed).map_err(|_| Error::DecryptError)?;
        let (padding, is_padded) = padding(sealed, MAC_BYTES);
        let text_bytes = sealed.len() - MAC_BYTES - padding;
        let (text, rest) = sealed.split_at(text_bytes);
        let header = make_tls12_aad(sequence, kind, version, text_bytes);
        let tag = self.tag(&header, text);
        std::hint::black_box(self.tag(&[], &[0; PADDING_BYTES_MAX][..filler_bytes(text_bytes, padding)]));
        let is_authentic = aws_lc_rs::constant_time::verify_slices_are_equal(tag.as_ref(), &rest[..MAC_BYTES]);
        if !(is_padded & is_authentic.is_ok()) {
            return Err(Error::DecryptError);
        }
        if text_bytes > TEXT_BYTES_MAX {
            return Err(Error::PeerSentOversizedRecord);
        }
        Ok(message.into_plain_message_range(BLOCK_BYTES..BLOCK_BYTES + text_bytes))
    }
}

impl Keys {
    fn tag(&self, header: &[u8], text: &[u8]) -> hmac::Tag {
        let mut context = hmac::Context::with_key(&self.mac);
        context.update(header);
        context.update(text);
        context.sign()
    }

    /// Encrypts whole blocks in place, and stores their random initialization vector in `iv`.
    fn encrypt_blocks(&self, iv: &mut [u8], blocks: &mut [u8]) -> Result<(), Unspecified> {
        let context = EncryptingKey::cbc(UnboundCipherKey::new(self.aes, &self.cipher)?)?.encrypt(blocks)?;
        iv.copy_from_slice((&context).try_into()?);
        Ok(())
    }

    fn decrypt_blocks(&self, iv: &[u8], blocks: &mut [u8]) -> Result<(), Unspecified> {
        let context = DecryptionContext::Iv128(iv.try_into()?);
        DecryptingKey::cbc(UnboundCipherKey::new(self.aes, &self.cipher)?)?.decrypt(blocks, context).map(drop)
    }
}

/// How much to hash in vain: the blocks that this padding has saved the HMAC, compared with the shortest padding.
/// Otherwise the time would show the padding's length ("Lucky Thirteen").
fn filler_bytes(text_bytes: usize, padding: usize) -> usize {
    let blocks = |text_bytes: usize| (HEADER_BYTES + text_bytes + HASH_END_BYTES).div_ceil(HASH_BLOCK_BYTES);
    (blocks(text_bytes + padding - 1) - blocks(text_bytes)) * HASH_BLOCK_BYTES
}

/// The padding's length and validity. Invalid padding counts as one byte. Reads the same bytes either way.
fn padding(opened: &[u8], mac_bytes: usize) -> (usize, bool) {
    let last = opened.last().copied().unwrap_or(0);
    let length = usize::from(last) + 1;
    let mut is_right = length + mac_bytes <= opened.len();
    for (distance, byte) in opened.iter().rev().take(PADDING_BYTES_MAX).enumerate() {
        is_right &= (distance >= length) | (*byte == last);
    }
    (if is_right { length } else { 1 }, is_right)
}

#[cfg(test)]
mod tests {
    use super::{AES_128_SHA1, filler_bytes, padding, suites};
    use rustls::crypto::cipher::{InboundOpaqueMessage, MessageDecrypter};
    use rustls::{ContentType, ProtocolVersion};

    /// Made with OpenSSL's command line: the text, its HMAC and padding, encrypted after an initialization vector.
    const RECORD: &str = "c8c9cacbcccdcecfd0d1d2d3d4d5d6d7e72211a38a85857a68218f5b373d0d2a7a3ba649235a419d9ab31157574cfbad46e67511a4209248474ba7ddcfd951a9";

    /// Decrypts the record as the eighth of its connection, optionally after corrupting one byte.
    fn opened(changed: Option<usize>) -> Option<Vec<u8>> {
        let byte = |at: usize| u8::from_str_radix(&RECORD[at..at + 2], 16).unwrap();
        let mut record: Vec<u8> = (0..RECORD.len()).step_by(2).map(byte).collect();
        if let Some(changed) = changed {
            record[changed] ^= 1;
        }
        let (mac_key, cipher_key): (Vec<u8>, Vec<u8>) = ((0..20).collect(), (100..116).collect());
        let mut keys = AES_128_SHA1.keys(&mac_key, &cipher_key);
        let message = InboundOpaqueMessage::new(ContentType::ApplicationData, ProtocolVersion::TLSv1_2, &mut record);
        keys.decrypt(message, 7).ok().map(|message| message.payload.to_vec())
    }

    #[test]
    fn records_are_opened_unless_a_byte_has_changed() {
        assert_eq!(opened(None).unwrap(), b"HTTP/1.1 200 OK\r\n\r\n");
        for changed in 0..RECORD.len() / 2 {
            assert_eq!(opened(Some(changed)), None, "byte {changed}");
        }
    }

    #[test]
    fn the_padding_does_not_change_how_many_blocks_are_hashed() {
        // RFC 3174, section 4: a message of up to 55 bytes fits into one block.
        let blocks = |bytes: usize| bytes / 64 + if bytes % 64 <= 55 { 1 } else { 2 };
        for both in 1..=400 {
            let cost = |padding| blocks(13 + both - padding) + blocks(filler_bytes(both - padding, padding));
            assert!((1..=both.min(256)).all(|padding| cost(padding) == cost(1)), "{both} bytes of text and padding");
        }
    }

    #[test]
    fn only_the_suites_of_go_are_offered() {
        let mut offered: Vec<u16> = suites().map(|suite| suite.suite().into()).collect();
        offered.sort_unstable();
        assert_eq!(offered, [0xc009, 0xc00a, 0xc013, 0xc014]);
    }

    #[test]
    fn padding_is_its_length_repeated() {
        assert_eq!(padding(&[9, 9, 9, 0], 2), (1, true));
        assert_eq!(padding(&[9, 9, 1, 1], 2), (2, true));
        assert_eq!(padding(&[9, 9, 2, 1], 2), (1, false));
        assert_eq!(padding(&[2, 2, 2, 2], 2), (1, false), "no room for the HMAC");
    }
}
