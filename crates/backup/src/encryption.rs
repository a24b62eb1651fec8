//! Encrypts archives in the format of the `age` program, for X25519 keys.

use std::cell::OnceCell;
use std::collections::HashSet;
use std::io::{self, BufRead, BufReader, Read};

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use age_core::format::{FileKey, Stanza};
use aws_lc_rs::hmac;

use crate::label::{self, Label};

/// How an encrypted file begins.
pub(crate) const MAGIC: &[u8] = b"age-encryption.org/";

/// A public key.
#[expect(deprecated, reason = "operators have X25519 keys, and `age-keygen` makes them by default")]
pub(crate) type Recipient = age::x25519::Recipient;

/// Private keys.
#[derive(Clone, Default)]
pub struct Identities(pub(crate) Vec<Identity>);

impl Identities {
    /// Reads the text of an identity file. Errors show nothing of it.
    pub fn parse(text: &str) -> Result<Identities, String> {
        let lines =
            text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines
            .map(|(at, line)| line.parse().map_err(|_| format!("line {} is not an AGE-SECRET-KEY-1… key", at + 1)));
        let keys: Vec<Identity> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err("it has no key".to_owned()) } else { Ok(Identities(keys)) }
    }

    /// The plain archive, whether `input` is encrypted or not.
    pub fn open<'a>(&self, input: impl Read + Send + 'a) -> io::Result<Box<dyn Read + Send + 'a>> {
        let mut input = BufReader::with_capacity(64 << 10, input);
        if !input.fill_buf()?.starts_with(MAGIC) {
            return Ok(Box::new(input));
        }
        if self.0.is_empty() {
            return Err(io::Error::other("the archive is encrypted, and no -age-identity is given"));
        }
        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        let plain = age::Decryptor::new_buffered(input).and_then(|decryptor| decryptor.decrypt(keys));
        Ok(Box::new(plain.map_err(|error| io::Error::other(format!("the archive cannot be decrypted: {error}")))?))
    }
}

/// Puts an empty label into the header, and keeps the key that authenticates the header.
#[derive(Default)]
pub(crate) struct LabelStanza(OnceCell<hmac::Key>);

impl age::Recipient for LabelStanza {
    fn wrap_file_key(&self, key: &FileKey) -> Result<(Vec<Stanza>, HashSet<String>), age::EncryptError> {
        // See "Header MAC" in the specification of age.
        let key = age_core::primitives::hkdf(&[], b"header", key.expose_secret());
        self.0.get_or_init(|| hmac::Key::new(hmac::HMAC_SHA256, &key));
        let args = Label::default().text().split(' ').skip(1).map(str::to_owned).collect();
        Ok((vec![Stanza { tag: label::TAG.to_owned(), args, body: Vec::new() }], HashSet::new()))
    }
}

impl LabelStanza {
    /// Makes the header valid again after its label was filled in. It does nothing to a plain archive.
    pub(crate) fn authenticate(&self, head: &mut [u8]) {
        if let (Some(key), Some(place)) = (self.0.get(), label::mac_place(head)) {
            let code = wire::base64::encode(hmac::sign(key, &head[..place.start - 1]).as_ref());
            head[place].copy_from_slice(code.trim_end_matches('=').as_bytes());
        }
    }
}

#[expect(deprecated, reason = "age does not mix post-quantum keys with the X25519 keys of operators")]
pub(crate) fn new_identity() -> Identity {
    Identity::generate()
}

/// A new key pair: the text of an identity file, and the public key.
#[must_use]
pub fn generate() -> (String, String) {
    let key = new_identity();
    let public = key.to_public().to_string();
    (format!("# public key: {public}\n{}\n", key.to_string().expose_secret()), public)
}

pub(crate) fn recipients(keys: &[String]) -> Result<Vec<Recipient>, String> {
    // The text is not shown, because it may be a private key.
    let wrong = |at| format!("encryption.age_recipients[{at}] is not a public key of the form age1…");
    keys.iter().enumerate().map(|(at, key)| key.trim().parse().map_err(|_| wrong(at))).collect()
}

/// The same for the same keys in any order, and zero for none.
pub(crate) fn fingerprint(recipients: &[Recipient]) -> u64 {
    let distinct: HashSet<u64> = recipients.iter().map(|key| replica::number_of(&key.to_string())).collect();
    distinct.into_iter().fold(0, u64::wrapping_add)
}
