//! Every link between the pages of the manual leads to a file and a heading that exist.

use std::fs;
use std::path::{Path, PathBuf};

use crate::assert_tidy;
use crate::tree::{root, sources};

fn pages_in(dir: &Path, is_deep: bool, pages: &mut Vec<PathBuf>) {
    for path in fs::read_dir(dir).expect("it is in the repository").flatten().map(|entry| entry.path()) {
        if path.is_dir() && is_deep {
            pages_in(&path, true, pages);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
}

/// The lines outside of fenced code.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// The anchor of a heading, as GitHub makes it.
fn anchor(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    text.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

fn exists(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let has_heading = |text: String| prose(&text).any(|line| line.starts_with('#') && anchor(line) == wanted);
    if wanted.is_empty() { target.exists() } else { fs::read_to_string(target).is_ok_and(has_heading) }
}

#[test]
fn links_and_anchors_exist() {
    let (mut pages, mut wrong) = (Vec::new(), Vec::new());
    pages_in(root(), false, &mut pages);
    pages_in(&root().join("docs"), true, &mut pages);
    for page in &pages {
        let text = fs::read_to_string(page).unwrap();
        let links = prose(&text).flat_map(|line| line.split("](").skip(1).chain(line.split("src=\"").skip(1)));
        let links = links.filter_map(|rest| rest.split([')', '"']).next()).filter(|link| !link.contains("://"));
        wrong.extend(links.filter(|link| !exists(page, link)).map(|link| format!("{}: {link}", page.display())));
    }
    assert_tidy("These links are broken:", &wrong);
}

#[test]
fn pages_that_the_code_names_exist() {
    let mut wrong = Vec::new();
    for source in sources() {
        let words = source.text.split(|c: char| !c.is_ascii_alphanumeric() && !"/-.".contains(c));
        let pages = words
            .map(|word| word.trim_end_matches('.'))
            .filter(|word| word.starts_with("docs/") && word.contains(".md"));
        wrong.extend(pages.filter(|page| !root().join(page).exists()).map(str::to_owned));
    }
    assert_tidy("The code names these pages, which do not exist:", &wrong);
}
