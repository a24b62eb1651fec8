//! `sim`: simulates clusters by seed. A run that starts at seed 1 also injects bugs, which must be detected.
//!
//! An ordinary test runs a few seeds. This command runs more of them, or one seed again.

use anyhow::{Context as _, Result, bail};

use crate::step::{Steps, cargo};

const SEEDS_DEFAULT: u64 = 100;

pub(crate) fn run(arguments: &[&str]) -> Result<()> {
    let number = |text: &str| text.parse::<u64>().with_context(|| format!("{text:?} is not a number"));
    let (seeds, first) = match *arguments {
        [] => (SEEDS_DEFAULT, 1),
        [seeds] => (number(seeds)?, 1),
        [seeds, first] => (number(seeds)?, number(first)?),
        _ => bail!("sim takes a number of seeds, and the first one"),
    };
    let mut steps = Steps::new(1);
    let mut command = cargo("run --release --quiet --package sim");
    command.args(["--", "cluster", "--seeds", &seeds.to_string(), "--first", &first.to_string()]);
    if first == 1 {
        command.args(["--rules", "all"]);
    }
    steps.run(&mut command)?;
    steps.done();
    Ok(())
}
