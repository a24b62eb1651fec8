//! `tls_ecdh_curves`: the key exchange groups of each section of `tls`.

use super::Reader;
use super::cipher_suites::split;

const KNOWN: [&str; 5] = ["X25519MLKEM768", "X25519", "P-256", "P-384", "P-521"];
/// Used if TLS 1.3 is the minimum and no list is set.
const TLS13_DEFAULT: &str = "X25519MLKEM768,X25519";

impl Reader<'_> {
    /// The groups of a section. An empty list in the section itself selects the defaults of the TLS library.
    pub(super) fn ecdh_curves(&self, section: &str) -> Vec<String> {
        let own = self.merged.text(&format!("tls.{section}.tls_ecdh_curves"));
        let inherited = self.merged.text("tls.defaults.tls_ecdh_curves").filter(|list| split(list).next().is_some());
        let inherited = inherited.filter(|_| !self.allows_old_tls(section));
        let automatic = (self.min_tls_version(section) == "TLSv1_3").then_some(TLS13_DEFAULT);
        split(own.or(inherited).or(automatic).unwrap_or_default()).map(str::to_owned).collect()
    }

    /// Checks the list that is written in one section.
    pub(super) fn check_ecdh_curves(&mut self, section: &str) {
        let path = format!("tls.{section}.tls_ecdh_curves");
        let list = self.text(&path);
        if let Some(unknown) = split(&list).find(|name| !KNOWN.contains(name)) {
            self.faults.push(format!("{path}: invalid TLS ECDH curve {unknown:?}; known are {}", KNOWN.join(",")));
        } else if split(&list).next().is_some() && self.allows_old_tls(section) {
            self.faults.push(format!("{path} requires a tls_min_version of TLSv1_2 or later"));
        }
    }

    fn allows_old_tls(&self, section: &str) -> bool {
        matches!(self.min_tls_version(section), "TLSv1_0" | "TLSv1_1")
    }

    fn min_tls_version(&self, section: &str) -> &str {
        let own = self.merged.text(&format!("tls.{section}.tls_min_version"));
        own.or_else(|| self.merged.text("tls.defaults.tls_min_version")).unwrap_or_default()
    }
}
