//! Encrypts archives in the format of the `age` program, for X25519 keys.

use std::io::{self, BufRead, BufReader, Read};

use age::secrecy::ExposeSecret as _;
use age::x25519::{Identity, Recipient};

/// How an encrypted file begins.
const MAGIC: &[u8] = b"age-encryption.org/";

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

/// A new key pair: the text of an identity file, and the public key.
#[must_use]
pub fn generate() -> (String, String) {
    let key = Identity::generate();
    let public = key.to_public().to_string();
    (format!("# public key: {public}\n{}\n", key.to_string().expose_secret()), public)
}

pub(crate) fn recipients(keys: &[String]) -> Result<Vec<Recipient>, String> {
    // The text is not shown, because it may be a private key.
    let wrong = |at| format!("encryption.age_recipients[{at}] is not a public key of the form age1…");
    keys.iter().enumerate().map(|(at, key)| key.trim().parse().map_err(|_| wrong(at))).collect()
}
