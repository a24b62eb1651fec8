//! An invitation as the operator passes it on: one word with all that a new host needs.
//!
//! The word is `curule1` and, in base32, the fields and the first bytes of their SHA-256.

use std::fmt;

use data_encoding::BASE32_NOPAD;
use sha2::{Digest as _, Sha256};

const PREFIX: &str = "CURULE";
const VERSION: char = '1';
const CHECKSUM_BYTES: usize = 4;

#[derive(Clone, PartialEq, Eq)]
pub struct Ticket {
    pub id: [u8; 6],
    pub secret: [u8; 32],
    /// The hash of the root's public key.
    pub root: [u8; 32],
    pub is_server: bool,
    pub datacenter: String,
    /// Empty if the host chooses its name.
    pub node: String,
    pub addresses: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TicketError {
    NoInvitation,
    NewerVersion,
    Damaged,
}

impl fmt::Display for TicketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TicketError::NoInvitation => "this is no invitation: one begins with `curule1`",
            TicketError::NewerVersion => "this version of invitations is not supported yet: upgrade this host",
            TicketError::Damaged => "the invitation is mistyped or incomplete: its checksum does not match",
        })
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Ticket {
    #[must_use]
    pub fn encode(&self) -> String {
        let mut bytes = [&self.id[..], &self.secret, &self.root, &[u8::from(self.is_server)]].concat();
        for text in [&self.datacenter, &self.node].into_iter().chain(&self.addresses) {
            let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
            bytes.extend(length.to_be_bytes());
            bytes.extend(text.bytes().take(length.into()));
        }
        let checksum = Sha256::digest(&bytes);
        bytes.extend(&checksum[..CHECKSUM_BYTES]);

        format!("{PREFIX}{VERSION}{}", BASE32_NOPAD.encode(&bytes)).to_ascii_lowercase()
    }

    /// Only ASCII letters and digits count. So spaces, line breaks, quotes, byte-order marks and UTF-16 do no harm.
    pub fn decode(pasted: &[u8]) -> Result<Ticket, TicketError> {
        let letters = pasted.iter().filter(|byte| byte.is_ascii_alphanumeric());
        let word: String = letters.map(|byte| char::from(byte.to_ascii_uppercase())).collect();

        let versioned = word.strip_prefix(PREFIX).ok_or(TicketError::NoInvitation)?;
        let is_newer = versioned.starts_with(|digit| ('2'..='9').contains(&digit));
        let other = if is_newer { TicketError::NewerVersion } else { TicketError::Damaged };
        let encoded = versioned.strip_prefix(VERSION).ok_or(other)?;

        let bytes = BASE32_NOPAD.decode(encoded.as_bytes()).map_err(|_| TicketError::Damaged)?;
        let (fields, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(TicketError::Damaged)?;
        if !Sha256::digest(fields).starts_with(checksum) {
            return Err(TicketError::Damaged);
        }
        Ticket::read(fields).ok_or(TicketError::Damaged)
    }

    /// Reads the fields, without their checksum.
    #[must_use]
    pub fn read(fields: &[u8]) -> Option<Ticket> {
        let (&id, rest) = fields.split_first_chunk()?;
        let (&secret, rest) = rest.split_first_chunk()?;
        let (&root, rest) = rest.split_first_chunk()?;
        let (&role, mut rest) = rest.split_first()?;

        let mut texts = Vec::new();
        while !rest.is_empty() {
            let (&length, after) = rest.split_first_chunk()?;
            let (text, after) = after.split_at_checked(u16::from_be_bytes(length).into())?;
            texts.push(String::from_utf8(text.to_vec()).ok()?);
            rest = after;
        }

        let mut texts = texts.into_iter();
        let datacenter = texts.next()?;
        let node = texts.next()?;
        Some(Ticket { id, secret, root, is_server: role != 0, datacenter, node, addresses: texts.collect() })
    }
}
