//! `properties`: property tests with more cases and another seed than `test` uses.
//!
//! The test command always tries the same inputs, so that it always gives the same result. This command searches
//! further. The test library saves a failing case below `proptest-regressions` beside the crate's sources. Commit that
//! file: every later run tries its cases first.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};

use crate::{rust_tests, tiers};

const CASES_DEFAULT: u32 = 10_000;
/// The crates that have property tests.
const CRATES: [&str; 10] = ["acl", "config", "dns", "filter", "gossip", "hcl", "replica", "state", "wire", "xds"];

pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let cases = |text: &str| text.parse::<u32>().with_context(|| format!("{text:?} is not a number of cases"));
    let (cases, seed) = match *arguments {
        [] => (CASES_DEFAULT, new_seed()?),
        [count] => (cases(count)?, new_seed()?),
        [count, seed] => (cases(count)?, seed.parse().with_context(|| format!("{seed:?} is not a seed"))?),
        _ => bail!("properties takes a number of cases and a seed"),
    };
    eprintln!("==> {cases} cases of each property; to repeat this run: cargo xtask properties {cases} {seed}");

    let mut programs = rust_tests::build()?;
    for program in &mut programs {
        program.variables = vec![("PROPTEST_CASES", cases.to_string()), ("PROPTEST_RNG_SEED", seed.to_string())];
    }
    tiers::only(&|| rust_tests::of_crates(&programs, &CRATES.map(str::to_owned).into()))
}

pub(crate) fn new_seed() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?.as_secs())
}
