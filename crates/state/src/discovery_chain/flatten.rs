//! Merges splitters that follow each other, because a proxy can split a request only once.

use std::collections::{BTreeMap, BTreeSet};

use super::{Chain, ChainSplit, Node, NodeType};
use crate::config_entry::service_router::HeaderModifiers;
use crate::config_entry::service_splitter::{Split, rounded};

/// The splits of one chain. Nested splitters multiply, and weights have only this many steps.
const SPLITS_MAX: usize = 10_000;

/// Makes every split lead to a resolver, and drops the splitters that nothing leads to any more.
pub(super) fn flatten(chain: &mut Chain) -> Result<(), String> {
    let routes = chain.start().into_iter().flat_map(|start| &start.routes);
    let outermost: BTreeSet<&String> = routes.map(|route| &route.next_node).chain([&chain.start_node]).collect();
    let (mut merged, mut room) = (BTreeMap::new(), SPLITS_MAX);
    for key in outermost {
        let splits = leaves(chain, &chain.nodes[key], room).ok_or_else(|| {
            format!("discovery chain {} has more than {SPLITS_MAX} splits", go::quote(&chain.service_name))
        })?;
        room -= splits.len();
        merged.insert(key.clone(), splits);
    }
    chain.nodes.retain(|key, node| {
        node.splits = merged.remove(key).unwrap_or_default();
        node.r#type != NodeType::Splitter || !node.splits.is_empty()
    });
    Ok(())
}

/// One split for each path from `node` to a resolver; `None` if there are more than `room`.
fn leaves(chain: &Chain, node: &Node, room: usize) -> Option<Vec<ChainSplit>> {
    let mut todo: Vec<ChainSplit> = node.splits.iter().rev().cloned().collect();
    let mut leaves = Vec::new();
    while let Some(split) = todo.pop() {
        let next = &chain.nodes[&split.next_node];
        if next.r#type == NodeType::Splitter {
            todo.extend(next.splits.iter().rev().map(|inner| nested(&split, inner)));
        } else {
            leaves.push(split);
        }
        if leaves.len() + todo.len() > room {
            return None;
        }
    }
    Some(leaves)
}

fn nested(outer: &ChainSplit, inner: &ChainSplit) -> ChainSplit {
    let (first, second) = (&outer.definition, &inner.definition);
    let definition = Split {
        request_headers: combined(first.request_headers.as_ref(), second.request_headers.as_ref()),
        // A response passes the splits in the opposite order.
        response_headers: combined(second.response_headers.as_ref(), first.response_headers.as_ref()),
        ..second.clone()
    };
    ChainSplit { definition, weight: rounded(outer.weight * inner.weight / 100.0), next_node: inner.next_node.clone() }
}

/// Both sets of changes; the later one wins for a header that is in both.
fn combined(earlier: Option<&HeaderModifiers>, later: Option<&HeaderModifiers>) -> Option<HeaderModifiers> {
    let (Some(earlier), Some(later)) = (earlier, later) else { return earlier.or(later).cloned() };
    let mut both = earlier.clone();
    both.add.extend(later.add.clone());
    both.set.extend(later.set.clone());
    both.remove.extend(later.remove.iter().filter(|name| !earlier.remove.contains(name)).cloned());
    Some(both)
}
