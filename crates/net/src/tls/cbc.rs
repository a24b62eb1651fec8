//! Cipher suites that rustls lacks and some old servers need: AES in CBC mode with an HMAC, over TLS 1.2 with ECDHE
//! (RFC 5246, sections 6.2.3.2 and F.1). Go offers them as well.
//!
//! Invariants: they are offered only if the settings ask for it, and as the last choice; a record with wrong padding
//! fails like one with a wrong HMAC and takes about as long, so that the timing reveals nothing about the plaintext.
//! Not here: key exchange with RSA, which rustls cannot do.

use std::sync::LazyLock;

use ::cbc::cipher::block_padding::NoPadding;
use ::cbc::cipher::{BlockDecryptMut, BlockEncryptMut, KeyIvInit};
use aes::{Aes128, Aes256};
use aws_lc_rs::{hmac, rand};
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
/// The maximum plaintext size of a record.
const TEXT_BYTES_MAX: usize = 1 << 14;

/// The suites in order of preference.
static SUITES: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
    let rsa = &TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256;
    let ecdsa = &TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;
    let suites = [
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256, ecdsa, &AES_128_SHA256),
        (CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256, rsa, &AES_128_SHA256),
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

static AES_128_SHA1: Records = Records { key_bytes: 16, mac_bytes: 20 };
static AES_256_SHA1: Records = Records { key_bytes: 32, mac_bytes: 20 };
static AES_128_SHA256: Records = Records { key_bytes: 16, mac_bytes: 32 };

pub(super) fn suites() -> impl Iterator<Item = SupportedCipherSuite> {
    SUITES.iter().map(SupportedCipherSuite::Tls12)
}

/// How records are protected.
struct Records {
    key_bytes: usize,
    mac_bytes: usize,
}

/// The keys of one direction.
struct Keys {
    cipher: Vec<u8>,
    mac: hmac::Key,
    mac_bytes: usize,
}

impl Records {
    fn keys(&self, mac_key: &[u8], cipher_key: &[u8]) -> Keys {
        let algorithm = if self.mac_bytes == 20 { hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY } else { hmac::HMAC_SHA256 };
        let mac = hmac::Key::new(algorithm, mac_key);
        Keys { cipher: cipher_key.to_vec(), mac, mac_bytes: self.mac_bytes }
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
        KeyBlockShape { enc_key_len: self.mac_bytes, fixed_iv_len: self.key_bytes, explicit_nonce_len: 0 }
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
        let mut iv = [0; BLOCK_BYTES];
        rand::fill(&mut iv).map_err(|_| Error::EncryptError)?;
        let mut payload = PrefixedPayload::with_capacity(record_bytes);
        payload.extend_from_slice(&iv);
        payload.extend_from_chunks(&message.payload);
        let header = make_tls12_aad(sequence, message.typ, message.version, text_bytes);
        let tag = self.tag(&header, &payload.as_ref()[BLOCK_BYTES..]);
        payload.extend_from_slice(tag.as_ref());
        // Each byte of the padding is the length of the padding minus one.
        let padding = record_bytes - payload.as_ref().len();
        let last = u8::try_from(padding - 1).map_err(|_| Error::EncryptError)?;
        payload.extend_from_slice(&vec![last; padding]);
        self.cipher_blocks(&iv, &mut payload.as_mut()[BLOCK_BYTES..], true).ok_or(Error::EncryptError)?;
        Ok(OutboundOpaqueMessage::new(message.typ, message.version, payload))
    }

    fn encrypted_payload_len(&self, text_bytes: usize) -> usize {
        BLOCK_BYTES + (text_bytes + self.mac_bytes + 1).next_multiple_of(BLOCK_BYTES)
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
        if sealed.len() <= self.mac_bytes || !sealed.len().is_multiple_of(BLOCK_BYTES) {
            return Err(Error::DecryptError);
        }
        self.cipher_blocks(iv, sealed, false).ok_or(Error::DecryptError)?;
        let (padding, is_padded) = padding(sealed, self.mac_bytes);
        let text_bytes = sealed.len() - self.mac_bytes - padding;
        let (text, rest) = sealed.split_at(text_bytes);
        let header = make_tls12_aad(sequence, kind, version, text_bytes);
        let tag = self.tag(&header, text);
        // Hash the padding as well, so that the time does not depend on its length.
        std::hint::black_box(self.tag(&[], &rest[self.mac_bytes..]));
        let is_authentic = aws_lc_rs::constant_time::verify_slices_are_equal(tag.as_ref(), &rest[..self.mac_bytes]);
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

    /// Encrypts or decrypts whole blocks in place; `None` if a length does not fit.
    fn cipher_blocks(&self, iv: &[u8], blocks: &mut [u8], encrypts: bool) -> Option<()> {
        let length = blocks.len();
        match (self.cipher.len(), encrypts) {
            (16, true) => {
                let cipher = ::cbc::Encryptor::<Aes128>::new_from_slices(&self.cipher, iv).ok()?;
                cipher.encrypt_padded_mut::<NoPadding>(blocks, length).ok()?;
            }
            (16, false) => {
                let cipher = ::cbc::Decryptor::<Aes128>::new_from_slices(&self.cipher, iv).ok()?;
                cipher.decrypt_padded_mut::<NoPadding>(blocks).ok()?;
            }
            (_, true) => {
                let cipher = ::cbc::Encryptor::<Aes256>::new_from_slices(&self.cipher, iv).ok()?;
                cipher.encrypt_padded_mut::<NoPadding>(blocks, length).ok()?;
            }
            (_, false) => {
                let cipher = ::cbc::Decryptor::<Aes256>::new_from_slices(&self.cipher, iv).ok()?;
                cipher.decrypt_padded_mut::<NoPadding>(blocks).ok()?;
            }
        }
        Some(())
    }
}

/// The padding's length and validity. Invalid padding counts as one byte. Reads the same bytes either way.
fn padding(opened: &[u8], mac_bytes: usize) -> (usize, bool) {
    let last = opened.last().copied().unwrap_or(0);
    let length = usize::from(last) + 1;
    let mut is_right = length + mac_bytes <= opened.len();
    for (distance, byte) in opened.iter().rev().take(256).enumerate() {
        is_right &= (distance >= length) | (*byte == last);
    }
    (if is_right { length } else { 1 }, is_right)
}

#[cfg(test)]
mod tests {
    use super::{AES_128_SHA1, padding};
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
    fn padding_is_its_length_repeated() {
        assert_eq!(padding(&[9, 9, 9, 0], 2), (1, true));
        assert_eq!(padding(&[9, 9, 1, 1], 2), (2, true));
        assert_eq!(padding(&[9, 9, 2, 1], 2), (1, false));
        assert_eq!(padding(&[2, 2, 2, 2], 2), (1, false), "no room for the HMAC");
    }
}
