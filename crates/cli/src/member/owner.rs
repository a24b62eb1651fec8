//! Finds the token with which the owner of a data directory commands its agent.
//!
//! Invariants: the directory comes from whoever listens at the address, so it is not trusted. Only a file in the agent's own
//! format counts, and only for the addresses that it names.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use http::HeaderValue;
use percent_encoding::percent_decode;
use state::member::{OWNER_FILE, OwnerPass};

/// Enough for a host with thousands of addresses.
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(crate) fn owners_token(directory: &HeaderValue, address: &str) -> Option<acl::Secret> {
    let directory = percent_decode(directory.as_bytes()).decode_utf8().ok()?;
    // On Windows, opening a path of the network would send the user's credentials there.
    if directory.bytes().take(2).all(|byte| b"/\\".contains(&byte)) {
        return None;
    }

    // Opening a pipe would block.
    let path = Some(Path::new(&*directory).join(OWNER_FILE)).filter(|path| path.is_absolute() && path.is_file())?;
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;

    let pass: OwnerPass = serde_json::from_slice(&bytes).ok()?;
    pass.addresses.iter().any(|own| own == address).then_some(pass.owner_token)
}

#[cfg(test)]
mod tests {
    use super::{HeaderValue, OWNER_FILE, owners_token};

    #[test]
    fn the_token_goes_only_to_the_agent_that_has_written_it() {
        let dir = tempfile::tempdir().unwrap();
        let header = HeaderValue::from_str(dir.path().to_str().unwrap()).unwrap();
        let token_for = |address| owners_token(&header, address).map(|token| token.expose().to_owned());

        std::fs::write(dir.path().join(OWNER_FILE), r#"{"OwnerToken": "t", "Addresses": ["127.0.0.1:8500"]}"#).unwrap();
        assert_eq!(["127.0.0.1:8500", "127.0.0.1:8501"].map(token_for), [Some("t".to_owned()), None]);

        std::fs::write(dir.path().join(OWNER_FILE), "another secret").unwrap();
        assert_eq!(token_for("127.0.0.1:8500"), None);
    }
}
