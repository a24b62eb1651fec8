//! The folders of `cluster` and of `agent` have a one-way order, and a type has its methods in its own folder. Tests are
//! exempt.
//!
//! All folders of `agent` add methods to `Agent`, so the order covers their calls too. This test knows no types: it finds
//! the calls on `self` and on a name that ends in `agent`.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{ImplItem, Item, ItemImpl, UseTree, Visibility};

use crate::assert_tidy;
use crate::tree::sources;

/// Each may use only those before it.
const CLUSTER: [&str; 6] = ["rpc", "route", "tokens", "client", "features", "serve"];
const AGENT: [&str; 6] = ["node", "pool", "trust", "registrations", "role", "features"];

const BACKWARDS_IN_AGENT: [&str; 2] = [
    // It chooses the text of an error.
    "pool/mod.rs calls is_managed of trust",
    // One task takes the events of members and of users from one queue.
    "pool/mod.rs calls take_user_event of features",
];

/// What one file names and declares.
#[derive(Default)]
struct Names {
    paths: Vec<Vec<String>>,
    types: BTreeSet<String>,
    /// The types that get methods here, except `Agent`.
    extended: BTreeSet<String>,
    /// The methods that `Agent` gets here, unless they are private.
    agent_methods: Vec<String>,
}

impl Names {
    fn of(text: &str) -> Self {
        let mut names = Names::default();
        names.visit_file(&syn::parse_file(text).expect("the sources are Rust"));
        names
    }

    fn add_methods(&mut self, block: &ItemImpl) {
        let syn::Type::Path(extended) = &*block.self_ty else { return };
        let Some(last) = extended.path.segments.last() else { return };
        if last.ident != "Agent" {
            self.extended.insert(last.ident.to_string());
            return;
        }

        for item in &block.items {
            if let ImplItem::Fn(method) = item
                && !matches!(method.vis, Visibility::Inherited)
            {
                self.agent_methods.push(method.sig.ident.to_string());
            }
        }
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
            Item::Impl(block) if block.trait_.is_none() => self.add_methods(block),
            _ => {}
        }
        visit::visit_item(self, item);
    }

    fn visit_path(&mut self, path: &syn::Path) {
        self.paths.push(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        visit::visit_path(self, path);
    }
}

/// The names that follow an agent. It searches the text, because `syn` does not parse the inside of `select!`.
fn agent_calls(text: &str) -> BTreeSet<String> {
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let code: String = lines.map(str::trim).filter(|line| !line.starts_with("//")).collect();
    let code = code.replace(".clone()", "");

    let rests = ["self.", "agent.", "Agent::"].into_iter().flat_map(|receiver| code.split(receiver).skip(1));
    rests.filter_map(|rest| rest.split_once('(')).map(|(name, _)| name.to_owned()).collect()
}

/// `files` has the text of each file by its path below `src`.
fn breaches(order: &[&str], files: &BTreeMap<&str, &str>) -> Vec<String> {
    let rank = |folder: &str| order.iter().position(|known| *known == folder);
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

        let calls = agent_calls(files[file]);
        for (other, declared) in &parsed {
            let Some(later) = folder_of(other).filter(|folder| *folder > own) else { continue };
            let called = declared.agent_methods.iter().filter(|name| calls.contains(*name));
            wrong.extend(called.map(|name| format!("{file} calls {name} of {}", order[later])));
        }

        let neighbours = || parsed.iter().filter(|(other, _)| folder_of(other) == Some(own));
        let foreign = names.extended.iter().filter(|name| !neighbours().any(|(_, other)| other.types.contains(*name)));
        wrong.extend(foreign.map(|name| format!("{file} adds methods to {name} of another folder")));
    }
    wrong
}

fn assert_order(dir: &str, order: &[&str], exceptions: &[&str]) {
    let code = sources().iter().filter(|source| !source.is_test());
    let files = code.filter_map(|source| Some((source.path.strip_prefix(dir)?, &*source.text)));
    let found = BTreeSet::from_iter(breaches(order, &files.collect()));
    let allowed: BTreeSet<String> = exceptions.iter().map(ToString::to_string).collect();

    let mut wrong: Vec<String> = found.difference(&allowed).cloned().collect();
    wrong.extend(allowed.difference(&found).map(|unused| format!("remove the exception \"{unused}\"")));
    assert_tidy(&format!("the order in {dir} is {order:?}"), &wrong);
}

#[test]
fn the_folders_of_cluster_point_one_way() {
    assert_order("crates/cluster/src/", &CLUSTER, &[]);
}

#[test]
fn the_folders_of_agent_point_one_way() {
    assert_order("crates/agent/src/", &AGENT, &BACKWARDS_IN_AGENT);
}

#[test]
fn the_rule_finds_a_way_back_through_the_agent() {
    let count = |file, body| {
        let caller = format!("impl Agent {{ fn f(&self) {{ {body} }} }}");
        let callee = "impl Agent { pub(crate) fn renew(&self) {} }";
        breaches(&AGENT, &BTreeMap::from([("lib.rs", ""), ("trust/ca.rs", callee), (file, &*caller)])).len()
    };

    for body in [
        "self.renew()",
        "self.agent\n    .clone().renew()",
        "select! { () = agent.renew() => {} }",
        "Agent::renew(self)",
    ] {
        assert_eq!(count("pool/join.rs", body), 1, "{body}");
        assert_eq!(count("role/client.rs", body), 0, "{body}");
    }
    assert_eq!(count("pool/join.rs", "self.lease.renew()"), 0);
}

#[test]
fn the_rule_finds_each_way_back() {
    let count = |file, text| {
        let root = "pub use crate::rpc::Error; pub use crate::serve::handle::Cluster;";
        breaches(&CLUSTER, &BTreeMap::from([("lib.rs", root), ("rpc/error.rs", "enum Error {}"), (file, text)])).len()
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
