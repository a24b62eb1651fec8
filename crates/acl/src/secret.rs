//! Text that must not be printed, logged or stored by accident.
//!
//! Invariants: `Debug` does not show the value of a [`Secret`], and there is no `Display` and no `Serialize`.
//! Comparisons do not reveal where two secrets differ. The value is available only through [`Secret::expose`] and in
//! fields with `#[serde(with = "acl::secret::exposed")]`, so a search for `expose` finds every use.

use std::fmt;

/// Shown in responses instead of a secret that the requester may not see.
pub const HIDDEN: &str = "<hidden>";
/// The placeholder for secrets in the agent's reported configuration.
const HIDDEN_SETTING: &str = "hidden";

/// A token's secret, a key, a password.
#[derive(Clone, Default)]
pub struct Secret(String);

impl Secret {
    /// Wraps `text`.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(text.into())
    }

    /// The value, to be sent or stored.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Whether the secret is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether this is a placeholder for hidden secrets. Placeholders are public, so no token may use one as its
    /// secret.
    #[must_use]
    pub fn is_placeholder(&self) -> bool {
        is_placeholder(&self.0)
    }

    /// Compares with `other`. The time reveals only whether the lengths differ.
    #[must_use]
    pub fn matches(&self, other: &str) -> bool {
        same(self.0.as_bytes(), other.as_bytes())
    }
}

/// See [`Secret::is_placeholder`].
#[must_use]
pub fn is_placeholder(text: &str) -> bool {
    [HIDDEN, HIDDEN_SETTING].iter().any(|known| text.trim().eq_ignore_ascii_case(known))
}

fn same(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    // `black_box` keeps the loop from being turned into one that stops early.
    let difference = a.iter().zip(b).fold(0u8, |sum, (a, b)| std::hint::black_box(sum | (a ^ b)));
    std::hint::black_box(difference) == 0
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.matches(&other.0)
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN_SETTING)
    }
}

/// For the few fields whose secret is sent or stored on purpose: `#[serde(with = "acl::secret::exposed")]`.
pub mod exposed {
    use serde::{Deserialize, Deserializer, Serializer};

    use super::Secret;

    /// Writes the value.
    pub fn serialize<S: Serializer>(secret: &Secret, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(secret.expose())
    }

    /// Reads the value.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Secret, D::Error> {
        String::deserialize(from).map(Secret::new)
    }
}

#[cfg(test)]
mod tests {
    use super::Secret;

    #[test]
    fn a_secret_shows_nothing() {
        let secret = Secret::new("hush");
        assert_eq!(format!("{secret:?} {:?}", Some(&secret)), "hidden Some(hidden)");
    }

    #[test]
    fn placeholders_are_recognized() {
        for shown in ["<hidden>", "hidden", "<HIDDEN>", " <hidden>\n"] {
            assert!(Secret::new(shown).is_placeholder(), "{shown:?}");
        }
        assert!(!Secret::default().is_placeholder() && !Secret::new("hidden-door").is_placeholder());
    }

    #[test]
    fn secrets_compare_by_value() {
        assert_eq!(Secret::new("a-b"), Secret::new("a-b"));
        assert_ne!(Secret::new("a-b"), Secret::new("a-c"));
        assert_ne!(Secret::new("a-b"), Secret::new("a-bc"));
        assert!(Secret::new("x").matches("x") && !Secret::new("x").matches(""));
        assert!(Secret::default().is_empty());
    }
}
