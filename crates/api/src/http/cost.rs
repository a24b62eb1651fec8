//! Decides which requests may compute for long. They run through [`net::costly`].

use std::net::IpAddr;

use futures_util::future::BoxFuture;
use net::costly;

use super::{Load, Request, Wire};

/// The work for each row of a response can grow with the length of the path and the query.
const CHEAP_URL_BYTES_MAX: usize = 4 << 10;
/// A longer registration may have many checks. Each of them is validated.
const CHEAP_REGISTRATION_BYTES_MAX: u64 = 2 << 10;

#[derive(Clone, Copy)]
pub(super) enum Cost {
    Low,
    /// High once a large body has arrived: see [`Request::body`].
    DependsOnBody,
    High,
}

impl Cost {
    /// `body_bytes` is `None` if the length of the body is not known yet.
    pub(super) fn of(req: &Request, body_bytes: Option<u64>) -> Cost {
        // Even a short regular expression can take long to compile.
        let has_pattern = req.param("filter").is_some_and(|filter| filter.contains("matches"))
            || req.has("search")
            || req.has_params() && req.facts.has_patterns;
        let may_decode_much =
            body_bytes.is_none_or(|bytes| bytes > costly::CHEAP_BYTES_MAX as u64) && req.facts.body != Load::Value;
        let may_store_much =
            req.facts.body == Load::Registration && body_bytes.is_none_or(|bytes| bytes > CHEAP_REGISTRATION_BYTES_MAX);
        if has_pattern || may_store_much || req.path.len() + req.raw_query.len() > CHEAP_URL_BYTES_MAX {
            Cost::High
        } else if may_decode_much {
            Cost::DependsOnBody
        } else {
            Cost::Low
        }
    }

    pub(super) fn run(self, address: Option<IpAddr>, answer: BoxFuture<'_, Wire>) -> BoxFuture<'_, Wire> {
        match self {
            Cost::Low => answer,
            Cost::DependsOnBody => costly::run(false, address, answer),
            Cost::High => costly::run(true, address, answer),
        }
    }
}
