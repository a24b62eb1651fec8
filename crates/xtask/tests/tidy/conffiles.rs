//! The package's files in `/etc/consul.d` stay the same in all versions.

use sha2::{Digest as _, Sha256};

use crate::assert_tidy;

/// Each with the start of its SHA-256 digest.
const FILES: [(&str, &[u8], &str); 2] = [
    ("consul.env", include_bytes!("../../../../packaging/consul.env"), "ee3b390ec84eb272"),
    ("consul.hcl", include_bytes!("../../../../packaging/consul.hcl"), "dcb8f79232773466"),
];

#[test]
fn the_packaged_configuration_does_not_change() {
    let changed = FILES.iter().filter(|(_, text, digest)| !hex::encode(Sha256::digest(text)).starts_with(digest));

    assert_tidy(
        "Undo the change to this file in packaging/. Operators and postinst edit the installed one, so dpkg would ask \
         about it. That stops an unattended upgrade, and accepting the new file can change the data directory.",
        &changed.map(|(name, ..)| (*name).to_owned()).collect::<Vec<_>>(),
    );
}
