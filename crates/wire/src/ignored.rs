//! A field that clients may send and that has no effect. Mark it with `skip_serializing`.

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

/// Decodes from any value, and keeps nothing of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ignored;

impl<'de> Deserialize<'de> for Ignored {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(deserializer).map(|_| Ignored)
    }
}
