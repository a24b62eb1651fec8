//! Finds the fields in which two msgpack values differ. As in Go, a missing field equals one with its zero value.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use wire::msgpack::{self, RawValue};

use super::fields::{Children, children, is_zero};

/// A value without its zero fields, and without the choices that an encoder has.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Tree {
    #[default]
    Zero,
    Number(String),
    Bytes(Bytes),
    List(Vec<Tree>),
    Map(BTreeMap<String, Tree>),
}

/// The paths of the fields that differ, such as `Nodes.Service.Port`. They have no positions in lists.
pub(super) fn differing_fields(one: &[u8], other: &[u8]) -> BTreeSet<String> {
    let [one, other] = [one, other].map(|bytes| Reader { sorts: false, keeps: |_: &str, _: &str| true }.read(bytes));
    one.differences(&other)
}

/// The same for two answers to a read. It ignores the order of lists, because Consul shuffles some. It also ignores
/// the fields that Consul's structs lack, because its agents do not read them.
#[must_use]
pub fn differing_answers(ours: &[u8], consuls: &[u8], is_ignored: impl Fn(&str) -> bool) -> BTreeSet<String> {
    let mut names: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let notes = |parent: &str, name: &str| {
        names.entry(parent.to_owned()).or_default().insert(name.to_owned());
        !is_ignored(&joined(parent, name))
    };
    let consuls = Reader { sorts: true, keeps: notes }.read(consuls);
    let is_known = |parent: &str, name: &str| {
        // Other names are keys of maps.
        let is_added = name.starts_with(|first: char| first.is_ascii_uppercase())
            && names.get(parent).is_some_and(|all| !all.contains(name));
        !is_added && !is_ignored(&joined(parent, name))
    };
    Reader { sorts: true, keeps: is_known }.read(ours).differences(&consuls)
}

fn joined(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

struct Reader<K> {
    sorts: bool,
    /// Decides by the path of a map and the name of a field.
    keeps: K,
}

impl<K: FnMut(&str, &str) -> bool> Reader<K> {
    fn read(mut self, bytes: &[u8]) -> Tree {
        self.tree(&msgpack::from_slice(bytes).unwrap_or_default(), "", 0)
    }

    fn tree(&mut self, value: &RawValue, path: &str, depth: usize) -> Tree {
        match children(value).ok().flatten().filter(|_| depth < msgpack::MAX_DEPTH) {
            Some(Children::Fields(mut fields)) => {
                fields.retain(|name, _| (self.keeps)(path, name));
                let fields = fields.into_iter().map(|(name, field)| {
                    let tree = self.tree(&field, &joined(path, &name), depth + 1);
                    (name, tree)
                });
                let set: BTreeMap<_, _> = fields.filter(|(_, field)| *field != Tree::Zero).collect();
                if set.is_empty() { Tree::Zero } else { Tree::Map(set) }
            }
            Some(Children::Items(items)) if items.is_empty() => Tree::Zero,
            Some(Children::Items(items)) => {
                let mut items: Vec<Tree> = items.iter().map(|item| self.tree(item, path, depth + 1)).collect();
                if self.sorts {
                    items.sort();
                }
                Tree::List(items)
            }
            None if is_zero(value) => Tree::Zero,
            None => (value.decode::<u64>().map(|number| Tree::Number(number.to_string())))
                .or_else(|_| value.decode::<f64>().map(|number| Tree::Number(number.to_string())))
                .unwrap_or_else(|_| Tree::Bytes(value.decode().unwrap_or_else(|_| value.clone().into_bytes()))),
        }
    }
}

impl Tree {
    fn differences(&self, other: &Tree) -> BTreeSet<String> {
        let mut paths = BTreeSet::new();
        self.compare(other, "", &mut paths);
        paths
    }

    fn compare(&self, other: &Tree, path: &str, paths: &mut BTreeSet<String>) {
        match (self, other) {
            _ if self == other => {}
            (Tree::List(ones), Tree::List(others)) if ones.len() == others.len() => {
                ones.iter().zip(others).for_each(|(one, other)| one.compare(other, path, paths));
            }
            (Tree::Map(_), Tree::Map(_) | Tree::Zero) | (Tree::Zero, Tree::Map(_)) => {
                for name in self.names().chain(other.names()).collect::<BTreeSet<_>>() {
                    self.field(name).compare(other.field(name), &joined(path, name), paths);
                }
            }
            _ => drop(paths.insert(path.to_owned())),
        }
    }

    fn names(&self) -> impl Iterator<Item = &String> {
        (if let Tree::Map(fields) = self { Some(fields.keys()) } else { None }).into_iter().flatten()
    }

    fn field(&self, name: &str) -> &Tree {
        static ZERO: Tree = Tree::Zero;
        (if let Tree::Map(fields) = self { fields.get(name) } else { None }).unwrap_or(&ZERO)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The differences as records, and as answers in which `Hash` is ignored.
    fn check(ours: &Value, consuls: &Value) -> [String; 2] {
        let [ours, consuls] = [ours, consuls].map(|value| msgpack::to_vec(value).unwrap());
        [differing_fields(&ours, &consuls), differing_answers(&ours, &consuls, |path| path == "Hash")]
            .map(|paths| Vec::from_iter(paths).join(" "))
    }

    #[test]
    fn zero_values_equal_missing_fields() {
        let zeros = json!({"A": 0, "B": "", "C": [], "D": {"E": null}, "F": 1.0});
        assert_eq!(check(&json!({"F": 1}), &zeros), ["", ""]);
        assert_eq!(check(&json!({"C": [0], "D": {"E": true}, "F": -1}), &zeros), ["C D.E F"; 2]);
    }

    #[test]
    fn answers_may_have_another_order() {
        let (one, other) = (json!({"Rows": [{"Port": 1}, {"Port": 2}]}), json!({"Rows": [{"Port": 2}, {"Port": 1}]}));
        assert_eq!(check(&one, &other), ["Rows.Port", ""]);
    }

    #[test]
    fn answers_may_have_more_fields_but_not_more_data() {
        let ours = json!({"Added": 1, "Hash": 1, "Meta": {"a": "1", "b": "2"}, "Token": {"ID": "x"}});
        let consuls = json!({"Hash": 2, "Meta": {"a": "1"}, "Token": null});
        assert_eq!(check(&ours, &consuls), ["Added Hash Meta.b Token.ID", "Meta.b Token.ID"]);
    }
}
