//! Names and IDs that ignore case.
//!
//! Invariants: lookups ignore case, and records keep the spelling that they were written with. So the name in a key
//! or a topic is a [`Folded`], which can only be made by folding. It does not implement `Borrow<str>`, so a lookup with
//! the unfolded text does not compile. Tables with byte keys fold in `catalog::key_of`.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use go::Case as _;

use crate::byte_map;

/// A name or an ID in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Folded(Arc<str>);

impl From<&str> for Folded {
    fn from(name: &str) -> Self {
        if name.bytes().any(|byte| byte.is_ascii_uppercase() || !byte.is_ascii()) {
            Folded(name.lower_case().into())
        } else {
            Folded(name.into())
        }
    }
}

impl Deref for Folded {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl byte_map::Value for Folded {
    fn prefetch(&self) {
        self.0.prefetch();
    }
}

impl fmt::Display for Folded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
