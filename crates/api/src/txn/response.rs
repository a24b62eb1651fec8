//! The results of a transaction, as clients see them.

use serde::Serialize;
use state::catalog::Node;
use state::kv::Entry;
use state::txn::{TxnError, TxnResponse, TxnResult};

use super::rows::{InternalCheck, InternalService};

/// `structs.TxnResponse`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TxnResponseJson<'a> {
    results: Option<Vec<TxnResultJson<'a>>>,
    errors: Option<&'a [TxnError]>,
}

impl<'a> TxnResponseJson<'a> {
    pub(super) fn new(response: &'a TxnResponse) -> Self {
        TxnResponseJson {
            results: response.results.as_ref().map(|results| results.iter().map(TxnResultJson::new).collect()),
            errors: response.errors.as_deref(),
        }
    }
}

/// `structs.TxnResult`.
#[derive(Serialize)]
struct TxnResultJson<'a> {
    #[serde(rename = "KV", skip_serializing_if = "Option::is_none")]
    kv: Option<&'a Entry>,
    #[serde(rename = "Node", skip_serializing_if = "Option::is_none")]
    node: Option<&'a Node>,
    #[serde(rename = "Service", skip_serializing_if = "Option::is_none")]
    service: Option<InternalService<'a>>,
    #[serde(rename = "Check", skip_serializing_if = "Option::is_none")]
    check: Option<InternalCheck<'a>>,
}

impl<'a> TxnResultJson<'a> {
    fn new(result: &'a TxnResult) -> Self {
        TxnResultJson {
            kv: result.kv.as_deref(),
            node: result.node.as_deref(),
            service: result.service.as_deref().map(InternalService::new),
            check: result.check.as_deref().map(InternalCheck::new),
        }
    }
}
