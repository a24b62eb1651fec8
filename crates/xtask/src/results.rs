//! `results`: writes the tables of benchmarks.md and the figures of the README from one file of results.
//!
//! That file has what the benchmarks have printed: a heading `## <name> <commit>`, and below it one table for each run.
//! A page asks for the rows with `<!-- results <name> -->` above a table. Its heading stays, and limits the columns.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, Result, ensure};

const RESULTS: &str = "crates/bench/results.md";
const BENCHMARKS: &str = "docs/reference/benchmarks.md";
const README: &str = "README.md";
const MARK: &str = "<!-- results ";
const CAPTION: &str = "_Commit ";

type Row<'a> = Vec<&'a str>;
type Results<'a> = BTreeMap<&'a str, Table<'a>>;

struct Table<'a> {
    commit: &'a str,
    runs: Vec<Vec<Row<'a>>>,
}

pub(crate) fn write() -> Result<()> {
    for (path, page) in pages(".")? {
        fs::write(path, page).with_context(|| format!("cannot write {path}"))?;
    }
    Ok(())
}

/// The pages as they should be.
fn pages(root: &str) -> Result<[(&'static str, String); 2]> {
    let read = |path| fs::read_to_string(format!("{root}/{path}")).with_context(|| format!("cannot read {path}"));
    let text = read(RESULTS)?;
    let results = parse(&text)?;

    Ok([(BENCHMARKS, with_tables(&read(BENCHMARKS)?, &results)?), (README, with_claims(&read(README)?, &results)?)])
}

fn parse(text: &str) -> Result<Results<'_>> {
    let mut results = Results::new();
    for section in text.split("\n## ").skip(1) {
        let mut lines = section.lines();
        let heading = lines.next().unwrap_or_default();
        let (name, commit) = heading.split_once(' ').with_context(|| format!("{heading} names no commit"))?;

        let lines: Vec<_> = lines.collect();
        let tables = lines.split(|line| !line.starts_with('|')).filter(|table| !table.is_empty());
        let runs: Vec<Vec<_>> = tables.map(|table| table.iter().skip(2).copied().map(cells).collect()).collect();
        ensure!(
            runs.first().is_some_and(|first| runs.iter().all(|run| run.len() == first.len())),
            "{name}: rows differ"
        );
        results.insert(name, Table { commit, runs });
    }
    Ok(results)
}

fn cells(line: &str) -> Row<'_> {
    line.trim().trim_matches('|').split('|').map(str::trim).collect()
}

fn line_of(cells: &[impl AsRef<str>]) -> String {
    let cell = |cell: &str| if cell.is_empty() { " |".to_owned() } else { format!(" {cell} |") };
    cells.iter().fold("|".to_owned(), |line, next| line + &cell(next.as_ref()))
}

fn with_tables(page: &str, results: &Results<'_>) -> Result<String> {
    let mut blocks = Vec::new();
    for block in page.trim_end().split("\n\n").filter(|block| !block.starts_with(CAPTION)) {
        let Some(marked) = block.strip_prefix(MARK) else {
            ensure!(!block.starts_with('|'), "this table is not from {RESULTS}:\n{block}");
            blocks.push(block.to_owned());
            continue;
        };
        let name = marked.split(' ').next().unwrap_or_default();
        let Table { commit, runs } = results.get(name).with_context(|| format!("{RESULTS} lacks {name}"))?;

        let mut lines: Vec<_> = block.lines().take(3).map(str::to_owned).collect();
        let columns = lines.last().map_or(0, |rule| cells(rule).len());
        for row in 0..runs[0].len() {
            let cell = |column| range(runs.iter().map(|run| run[row].get(column).copied().unwrap_or_default()));
            lines.push(line_of(&(0..columns).map(cell).collect::<Result<Vec<_>>>()?));
        }

        let count = if runs.len() == 1 { "one run".to_owned() } else { format!("the range of {} runs", runs.len()) };
        blocks.extend([lines.join("\n"), format!("{CAPTION}{commit}, {count}._")]);
    }
    Ok(blocks.join("\n\n") + "\n")
}

/// A cell's first number, as a value and as written, and the unit after it.
fn amount(cell: &str) -> Option<(f64, &str, &str)> {
    let (number, unit) = cell.split_at(cell.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(cell.len()));
    Some((number.parse().ok()?, number, unit))
}

/// One cell for the cells of all runs. They must be equal, or be amounts with one unit.
fn range<'a>(cells: impl Iterator<Item = &'a str>) -> Result<String> {
    let cells: Vec<_> = cells.collect();
    if cells.iter().all(|cell| *cell == cells[0]) {
        return Ok(cells[0].to_owned());
    }

    let mut amounts: Vec<_> = cells.iter().filter_map(|cell| amount(cell)).collect();
    ensure!(amounts.len() == cells.len() && amounts.iter().all(|it| it.2 == amounts[0].2), "these differ: {cells:?}");
    amounts.sort_by(|one, other| one.0.total_cmp(&other.0));

    let (_, lowest, unit) = amounts[0];
    let (_, highest, _) = amounts[amounts.len() - 1];
    Ok(format!("{lowest}–{highest}{unit}"))
}

/// The README claims only what the worst run has shown.
fn with_claims(page: &str, results: &Results<'_>) -> Result<String> {
    const OURS: usize = 1;
    const PEER: usize = 2;
    const RATIO: usize = 3;
    const KILLED: &str = "the leader is killed: writes, beside Consul";

    let percent = |figure| anyhow::Ok((100.0 * extremes(results, "requests", figure, RATIO)?.1).ceil());
    let seconds = |table, figure| anyhow::Ok((extremes(results, table, figure, OURS)?.1 / 100.0).ceil() / 10.0);
    let seconds_of_peer = (extremes(results, "reaction", KILLED, PEER)?.0 / 1000.0).floor();
    let claims = [
        ("for a health lookup", OURS, format!("at most {}%", percent("health/service")?)),
        ("memory under load", OURS, format!("at most {}%", percent("memory of")?)),
        ("a crashed service", OURS, format!("in about {} s", seconds("crashes", "a service crashes, beside")?)),
        ("a killed leader", OURS, format!("in about {} s", seconds("reaction", KILLED)?)),
        ("a killed leader", PEER, format!("in over {seconds_of_peer} s")),
    ];

    let mut lines: Vec<_> = page.lines().map(str::to_owned).collect();
    for (subject, column, claim) in &claims {
        let line = lines.iter_mut().find(|line| line.starts_with('|') && line.contains(subject));
        let line = line.with_context(|| format!("{README} has no row about {subject}"))?;

        let mut row = cells(line);
        row[*column] = claim;
        *line = line_of(&row);
    }
    Ok(lines.join("\n") + "\n")
}

/// The lowest and the highest value of a figure, in all tables whose name begins with `tables`.
fn extremes(results: &Results<'_>, tables: &str, figure: &str, column: usize) -> Result<(f64, f64)> {
    let rows = results.iter().filter(|(name, _)| name.starts_with(tables)).flat_map(|(_, table)| table.runs.concat());
    let values = rows.filter(|row| row[0].contains(figure)).filter_map(|row| Some(amount(row.get(column)?)?.0));

    let widen = |one: (f64, f64), other: (f64, f64)| (one.0.min(other.0), one.1.max(other.1));
    values.map(|value| (value, value)).reduce(widen).with_context(|| format!("{RESULTS} lacks {figure}"))
}

#[cfg(test)]
mod tests {
    use super::{fs, pages, parse, range, with_tables};

    #[test]
    fn the_pages_have_the_recorded_results() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        for (path, page) in pages(root).unwrap() {
            let is_current = fs::read_to_string(format!("{root}/{path}")).unwrap() == page;
            assert!(is_current, "{path} differs from the results. Run `cargo xtask results`");
        }
    }

    #[test]
    fn runs_become_ranges() {
        let run = |time| format!("| a | b | c |\n|---|---|---|\n| 5 keys | {time} | goal |\n");
        let text = format!("\n## get abc\n\n{}\n{}\n{}", run("10 ms"), run("9.5 ms"), run("9.7 ms"));
        let heading = "<!-- results get -->\n| what | time |\n|---|---|";

        let old = format!("{heading}\n| old | 1 |\n\n_Commit old._\n\nText.\n");
        let new = format!("{heading}\n| 5 keys | 9.5–10 ms |\n\n_Commit abc, the range of 3 runs._\n\nText.\n");
        assert_eq!(with_tables(&old, &parse(&text).unwrap()).unwrap(), new);
        assert!(range(["1 s", "900 ms"].into_iter()).is_err());
    }
}
