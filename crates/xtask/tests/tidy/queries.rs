//! Every query is in the test that a changed answer wakes its watcher with a higher index.

use crate::assert_tidy;
use crate::tree::sources;

const LIST: &str = "crates/state/tests/blocking/queries.rs";
/// `TxnRead` never blocks. The index of `KvChanges` only says whether there is a change; `kv/mirror/tests.rs` tests it.
const WITHOUT_INDEX: [&str; 2] = ["TxnRead", "KvChanges"];

#[test]
fn every_query_is_tested_as_a_blocking_query() {
    let list = sources().iter().find(|source| source.path == LIST).expect("the list exists");
    let lines = sources().iter().filter(|source| !source.is_test()).flat_map(|source| source.text.lines());
    let impls = lines.filter(|line| line.starts_with("impl"));
    let names = impls.filter_map(|line| line.split_once(" Query for ").or_else(|| line.split_once("::Query for ")));
    let wrong: Vec<String> = names
        .map(|(_, name)| name.trim_end_matches([' ', '{']))
        .filter(|name| !WITHOUT_INDEX.contains(name) && !list.text.contains(&format!("::{name}>(")))
        .map(|name| format!("add {name} to {LIST}"))
        .collect();
    assert_tidy("if the answer of a query changes, its watcher wakes and its index rises", &wrong);
}
