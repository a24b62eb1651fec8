//! Every field and variant of the log and of snapshots is recorded under a feature level.
//!
//! An older server drops a field that it does not know, and its state then differs. Unset fields are not written, so no
//! recorded log would notice that.
//!
//! This reads the declarations of types. It does not see what a handwritten `Serialize` adds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use syn::visit::{self, Visit};
use syn::{Attribute, Field, Fields, Item, UseTree};

use crate::assert_tidy;
use crate::tree::{root, sources};

const LISTS: &str = "crates/state/stored";
const CRATES: [&str; 5] = ["acl", "bridge", "ca", "state", "wire"];
/// The concept and the name of the types from which all stored ones are reached.
const ROOTS: [(&str, &str); 3] = [("command", "Command"), ("receipt", "WriteId"), ("snapshot", "Record")];

/// A struct, an enum or an alias.
struct Type {
    file: &'static str,
    /// The first folder or file of `state/src`, or the name of another crate.
    concept: &'static str,
    name: String,
    /// Its fields or variants, with the attributes that name them in the log.
    members: Vec<String>,
    /// The paths of the types that it holds.
    holds: Paths,
}

#[derive(Default)]
struct Paths(Vec<Vec<String>>);

impl Visit<'_> for Paths {
    fn visit_type_path(&mut self, path: &syn::TypePath) {
        self.0.push(path.path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_type_path(self, path);
    }

    fn visit_field(&mut self, field: &Field) {
        if is_stored(field) {
            visit::visit_field(self, field);
        }
    }
}

/// The parts of the attributes for `serde` and `prost`, without spaces.
fn options(attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    let ours = lists.filter(|list| list.path.is_ident("serde") || list.path.is_ident("prost"));
    let texts: Vec<String> = ours.map(|list| list.tokens.to_string().replace(' ', "")).collect();
    texts.iter().flat_map(|text| text.split(',')).map(str::to_owned).collect()
}

fn is_stored(field: &Field) -> bool {
    !options(&field.attrs).iter().any(|option| option == "skip" || option == "skip_serializing")
}

fn member(name: String, attributes: &[Attribute]) -> String {
    let names = options(attributes).into_iter().filter(|part| part.starts_with("rename=") || part.starts_with("tag="));
    names.fold(name, |line, part| format!("{line} {part}"))
}

fn fields(prefix: &str, fields: &Fields) -> Vec<String> {
    let stored = fields.iter().filter(|field| is_stored(field));
    stored.filter_map(|field| Some(member(format!("{prefix}{}", field.ident.as_ref()?), &field.attrs))).collect()
}

/// The names that a `use` brings in, each with its path.
fn imports(tree: &UseTree, before: &[String]) -> Vec<(String, Vec<String>)> {
    let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
    match tree {
        UseTree::Path(path) => imports(&path.tree, &with(&path.ident)),
        UseTree::Name(name) => vec![(name.ident.to_string(), with(&name.ident))],
        UseTree::Rename(name) => vec![(name.rename.to_string(), with(&name.ident))],
        UseTree::Group(group) => group.items.iter().flat_map(|tree| imports(tree, before)).collect(),
        UseTree::Glob(_) => Vec::new(),
    }
}

fn types() -> Vec<Type> {
    let mut types = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test()) {
        let ["crates", package, "src", folder, ..] = source.path.split('/').collect::<Vec<_>>()[..] else { continue };
        if !CRATES.contains(&package) {
            continue;
        }
        let concept = if package == "state" { folder.trim_end_matches(".rs") } else { package };
        let items = syn::parse_file(&source.text).expect("the file is Rust").items;
        let uses = items.iter().filter_map(|item| if let Item::Use(own) = item { Some(&own.tree) } else { None });
        let imported: BTreeMap<_, _> = uses.flat_map(|tree| imports(tree, &[])).collect();
        for item in &items {
            let (name, members) = match item {
                Item::Struct(own) => (&own.ident, fields("", &own.fields)),
                Item::Enum(own) => {
                    let members = own.variants.iter().flat_map(|variant| {
                        let name = member(variant.ident.to_string(), &variant.attrs);
                        [name].into_iter().chain(fields(&format!("{}.", variant.ident), &variant.fields))
                    });
                    (&own.ident, members.collect())
                }
                Item::Type(own) => (&own.ident, Vec::new()),
                _ => continue,
            };
            let mut holds = Paths::default();
            holds.visit_item(item);
            for path in &mut holds.0 {
                if let Some(whole) = imported.get(&path[0]) {
                    *path = [whole, &path[1..]].concat();
                }
            }
            types.push(Type { file: &source.path, concept, name: name.to_string(), members, holds });
        }
    }
    types
}

/// The positions of the types that a path may mean. Exports are not followed, so in doubt these are several.
fn resolve(types: &[Type], user: &Type, path: &[String]) -> Vec<usize> {
    let Some((name, modules)) = path.split_last() else { return Vec::new() };
    let named: Vec<_> =
        modules.iter().filter(|module| !["crate", "self", "super"].contains(&module.as_str())).collect();
    let nearness = |other: &Type| {
        let matches = named.iter().filter(|module| other.file.split(['/', '.']).any(|part| part == **module)).count();
        let shared = user.file.split('/').zip(other.file.split('/')).take_while(|(own, its)| own == its).count();
        let is_possible = if modules.is_empty() { other.file == user.file } else { named.is_empty() || matches > 0 };
        let is_from_root = modules.first().is_some_and(|first| first == "crate");
        is_possible
            .then_some((matches, if is_from_root { usize::MAX - other.file.matches('/').count() } else { shared }))
    };
    let candidates = || types.iter().enumerate().filter(|(_, other)| other.name == *name);
    let Some(nearest) = candidates().filter_map(|(_, other)| nearness(other)).max() else { return Vec::new() };
    candidates().filter(|(_, other)| nearness(other) == Some(nearest)).map(|(at, _)| at).collect()
}

fn stored_members() -> BTreeSet<String> {
    let types = types();
    let mut waiting: Vec<usize> =
        (0..types.len()).filter(|at| ROOTS.contains(&(types[*at].concept, &types[*at].name))).collect();
    assert_eq!(waiting.len(), ROOTS.len(), "a root has moved");
    let mut reached = BTreeSet::new();
    while let Some(at) = waiting.pop() {
        if reached.insert(at) {
            waiting.extend(types[at].holds.0.iter().flat_map(|path| resolve(&types, &types[at], path)));
        }
    }
    let reached = reached.into_iter().map(|at| &types[at]);
    reached.flat_map(|own| own.members.iter().map(|member| format!("{}::{}.{member}", own.concept, own.name))).collect()
}

#[test]
fn every_stored_field_has_a_feature_level() {
    let mut recorded = BTreeSet::new();
    for file in fs::read_dir(root().join(LISTS)).expect("the lists are there") {
        let text = fs::read_to_string(file.expect("it can be listed").path()).expect("it can be read");
        recorded.extend(text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned));
    }
    let found = stored_members();
    let new = found.difference(&recorded).map(|line| format!("new: {line}"));
    let wrong: Vec<_> = new.chain(recorded.difference(&found).map(|line| format!("gone: {line}"))).collect();
    let rule = format!(
        "a new stored field needs a new `Level`, a line in `Command::level`, and a line in that level's list in {LISTS}. \
         The list of a released level changes only if a name changes in Rust and not in the log"
    );
    assert_tidy(&rule, &wrong);
}
