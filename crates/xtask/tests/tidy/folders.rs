//! The folders of `cluster` have a one-way order, and a type has its methods in its own folder. Tests are exempt.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{Item, UseTree};

use crate::assert_tidy;
use crate::tree::sources;

const SOURCES: &str = "crates/cluster/src/";
/// Each may use only those before it.
const ORDER: [&str; 6] = ["rpc", "route", "tokens", "client", "features", "serve"];

/// What one file names and declares.
#[derive(Default)]
struct Names {
    paths: Vec<Vec<String>>,
    types: BTreeSet<String>,
    /// The types that get methods here.
    extended: BTreeSet<String>,
}

impl Names {
    fn of(text: &str) -> Self {
        let mut names = Names::default();
        names.visit_file(&syn::parse_file(text).expect("the sources are Rust"));
        names
    }

    fn add_imports(&mut self, before: &[String], tree: &UseTree) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.add_imports(&with(&path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_imports(before, tree)),
            UseTree::Name(name) => self.paths.push(with(&name.ident)),
            UseTree::Rename(name) => self.paths.push(with(&name.ident)),
            UseTree::Glob(_) => self.paths.push(before.to_vec()),
        }
    }
}

impl Visit<'_> for Names {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Mod(module) if module.ident == "tests" => return,
            Item::Use(import) => self.add_imports(&[], &import.tree),
            Item::Struct(it) => self.types.extend([it.ident.to_string()]),
            Item::Enum(it) => self.types.extend([it.ident.to_string()]),
            Item::Impl(block) if block.trait_.is_none() => {
                if let syn::Type::Path(it) = &*block.self_ty {
                    self.extended.extend(it.path.segments.last().map(|last| last.ident.to_string()));
                }
            }
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.paths.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }
}

fn rank(folder: &str) -> Option<usize> {
    ORDER.iter().position(|known| *known == folder)
}

/// `files` has the text of each file by its path below `src`.
fn breaches(files: &BTreeMap<&str, &str>) -> Vec<String> {
    let exports = Names::of(files["lib.rs"]).paths;
    let exported_from = |name: &str| exports.iter().find(|path| path.len() > 2 && path[path.len() - 1] == name);

    let parsed = files.iter().filter(|(file, _)| **file != "lib.rs").map(|(file, text)| (*file, Names::of(text)));
    let parsed: Vec<_> = parsed.collect();
    let folder_of = |file: &'_ str| file.split('/').next().and_then(rank);

    let mut wrong = Vec::new();
    for (file, names) in &parsed {
        let Some(own) = folder_of(file) else {
            wrong.push(format!("{file} is in none of the folders"));
            continue;
        };
        let depth = file.trim_end_matches("/mod.rs").split('/').count();

        for path in &names.paths {
            let steps_to_root = if path[0] == "crate" { 1 } else { depth };
            let is_at_root = path[0] == "crate" || path.iter().take_while(|part| *part == "super").count() == depth;
            let Some(name) = path.get(steps_to_root).filter(|_| is_at_root) else { continue };

            let folder = exported_from(name).map_or(name, |export| &export[1]);
            if rank(folder) > Some(own) {
                wrong.push(format!("{file} uses {} of {folder}", path.join("::")));
            }
        }

        let neighbours = || parsed.iter().filter(|(other, _)| folder_of(other) == Some(own));
        let foreign = names.extended.iter().filter(|name| !neighbours().any(|(_, other)| other.types.contains(*name)));
        wrong.extend(foreign.map(|name| format!("{file} adds methods to {name} of another folder")));
    }
    wrong
}

#[test]
fn the_folders_of_cluster_point_one_way() {
    let code = sources().iter().filter(|source| !source.is_test());
    let files = code.filter_map(|source| Some((source.path.strip_prefix(SOURCES)?, &*source.text)));
    assert_tidy(&format!("the order in {SOURCES} is {ORDER:?}"), &breaches(&files.collect()));
}

#[test]
fn the_rule_finds_each_way_back() {
    let count = |file, text| {
        let root = "pub use crate::rpc::Error; pub use crate::serve::handle::Cluster;";
        breaches(&BTreeMap::from([("lib.rs", root), ("rpc/error.rs", "enum Error {}"), (file, text)])).len()
    };

    assert_eq!(count("route/call.rs", "use crate::{Error, rpc::Fields}; use super::serve; struct A; impl A {}"), 0);
    assert_eq!(count("route/call.rs", "mod tests { use crate::Cluster; }"), 0);
    for text in [
        "use crate::{Error, tokens::lookup};",
        "use crate::Cluster as _;",
        "use super::super::client;",
        "fn f() { crate::features::ca::sign() }",
        "impl Error {}",
    ] {
        assert_eq!(count("route/call.rs", text), 1, "{text}");
    }
    assert_eq!(count("route/mod.rs", "use super::serve;"), 1);
    assert_eq!(count("stray.rs", ""), 1);
}
