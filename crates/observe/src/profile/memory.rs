//! The memory profile: resident memory by mapping, as the kernel counts it.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use super::{Profile, Sample};

pub fn memory() -> io::Result<Profile> {
    let smaps = platform::profile::mappings()?;
    let mut resident = BTreeMap::<Vec<String>, u64>::new();
    let mut mapping = Vec::new();
    for line in String::from_utf8_lossy(&smaps).lines() {
        match line.split_whitespace().collect::<Vec<_>>().as_slice() {
            ["Rss:", kib, _] => *resident.entry(mapping.clone()).or_default() += kib.parse().unwrap_or(0) << 10,
            [range, access, _offset, _device, _inode, name @ ..] if !range.ends_with(':') => {
                mapping = stack(access, name.join(" "));
            }
            _ => {}
        }
    }
    Ok(Profile {
        measure: ("inuse_space", "bytes"),
        comment: "Resident memory by mapping, not by allocation site.",
        duration: Duration::ZERO,
        samples: resident.into_iter().map(|(stack, value)| Sample { stack, value }).collect(),
    })
}

fn stack(access: &str, name: String) -> Vec<String> {
    match name.chars().next() {
        None => vec!["[heap and thread stacks]".to_owned()],
        Some('/') => vec![name, if access.contains('x') { "[code]" } else { "[data]" }.to_owned()],
        Some(_) => vec![name],
    }
}
