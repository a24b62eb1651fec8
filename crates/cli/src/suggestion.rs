//! What a mistyped command or flag may mean.

use go::Case as _;
use go::flags::{Fault, Flag};

/// The closest of the known words, if it is close.
pub(crate) fn closest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let distance_max = if word.len() < 6 { 1 } else { 2 };
    let similar = known.filter(|other| other.len().abs_diff(word.len()) <= distance_max);

    let (distance, closest) = similar.map(|other| (strsim::osa_distance(&word.lower_case(), other), other)).min()?;
    (distance <= distance_max).then_some(closest)
}

/// The question that follows the error about an unknown flag.
pub fn for_flag<'a>(fault: &Fault, flags: impl Iterator<Item = &'a Flag>) -> Option<String> {
    let Fault::Unknown(name) = fault else { return None };
    let names = flags.filter(|flag| !flag.is_hidden).map(|flag| flag.name);
    closest(name, names).map(|name| format!("Did you mean -{name}?"))
}
