//! Why a service query returns an instance or leaves it out.
//!
//! The decision and its reasons come from the same rules that the query uses, so they can't contradict it.

use super::{HealthCheck, NODE_MAINTENANCE, is_maintenance};
use crate::catalog::{CheckServiceNode, ServiceQuery, meta_matches};

/// The reasons why `query` excludes this instance; empty if it is included.
#[must_use]
pub fn reasons_against(query: &ServiceQuery, row: &CheckServiceNode) -> Vec<String> {
    let mut reasons = Vec::new();
    if !query.wants_tags_of(&row.service) {
        let single = (!query.service_tag.is_empty()).then_some(&query.service_tag);
        let asked: Vec<&String> = single.map_or_else(|| query.service_tags.iter().collect(), |tag| vec![tag]);
        let alone = |tag: &String| ServiceQuery {
            service_tag: String::new(),
            service_tags: vec![tag.clone()],
            tag_filter: true,
            ..ServiceQuery::default()
        };
        let missing = asked.into_iter().filter(|tag| !alone(tag).wants_tags_of(&row.service));
        reasons.extend(missing.map(|tag| format!("it does not have the tag {tag:?}")));
    }
    if !meta_matches(row.node.meta.as_ref(), &query.node_meta_filters) {
        let differs =
            |(key, value): &(&String, &String)| row.node.meta.as_ref().and_then(|meta| meta.get(*key)) != Some(*value);
        let wrong = query.node_meta_filters.iter().filter(differs);
        reasons.extend(wrong.map(|(key, value)| format!("the metadata of its node does not have {key}={value}")));
    }
    let failing = row.checks.iter().filter(|check| !query.health_filter_type.keeps(&check.status));
    reasons.extend(failing.map(|check| reason_of(check)));
    reasons
}

fn reason_of(check: &HealthCheck) -> String {
    if !is_maintenance(&check.check_id) {
        let of = if check.service_id.is_empty() { "node check" } else { "check" };
        let name = if check.name.is_empty() { &check.check_id } else { &check.name };
        return format!("{of} {name:?} is {}", check.status);
    }
    let what = if check.check_id == NODE_MAINTENANCE { "its node" } else { "it" };
    match check.notes.as_str() {
        "" => format!("{what} is in maintenance mode"),
        notes => format!("{what} is in maintenance mode: {notes}"),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::reasons_against;
    use crate::catalog::{CheckServiceNode, Node, NodeService, ServiceQuery};
    use crate::health::{HealthCheck, HealthFilter};

    fn instance(status: &str) -> CheckServiceNode {
        let check = HealthCheck {
            check_id: "service:web".into(),
            name: "web http".into(),
            status: status.into(),
            service_id: "web".into(),
            ..HealthCheck::default()
        };
        CheckServiceNode {
            node: Arc::new(Node { meta: Some([("rack".to_owned(), "1".to_owned())].into()), ..Node::default() }),
            service: Arc::new(NodeService { tags: vec!["Blue".into()], ..NodeService::default() }),
            checks: vec![Arc::new(check)],
        }
    }

    #[test]
    fn each_reason_is_named() {
        let query = ServiceQuery {
            tag_filter: true,
            service_tags: vec!["blue".into(), "green".into()],
            node_meta_filters: [("rack".to_owned(), "2".to_owned())].into(),
            health_filter_type: HealthFilter::OnlyPassing,
            ..ServiceQuery::default()
        };
        assert_eq!(
            reasons_against(&query, &instance("warning")),
            [
                "it does not have the tag \"green\"",
                "the metadata of its node does not have rack=2",
                "check \"web http\" is warning"
            ]
        );
    }

    #[test]
    fn returned_instance_has_no_exclusion_reasons() {
        let query = ServiceQuery { health_filter_type: HealthFilter::NotCritical, ..ServiceQuery::default() };
        assert!(reasons_against(&query, &instance("warning")).is_empty());
        assert_eq!(reasons_against(&query, &instance("critical")).len(), 1);
    }
}
