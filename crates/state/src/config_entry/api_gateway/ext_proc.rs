//! How a rule of an `http-route` changes the extension `builtin/ext-proc` of its gateway.
//!
//! Not here: the valid modes. They are stored as written.

use serde::{Deserialize, Serialize};

use crate::config_entry::unset;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ExtProc {
    /// Selects the extension, if the gateway has several.
    #[serde(skip_serializing_if = "unset")]
    pub stat_prefix: String,
    #[serde(skip_serializing_if = "unset")]
    pub mode: String,
    #[serde(skip_serializing_if = "unset")]
    pub overrides: Option<Overrides>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Overrides {
    #[serde(skip_serializing_if = "unset")]
    pub processing: Option<Processing>,
    #[serde(rename = "GRPCInitialMetadata", skip_serializing_if = "unset")]
    pub grpc_initial_metadata: Vec<Metadata>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Processing {
    #[serde(skip_serializing_if = "unset")]
    pub request: Option<Parts>,
    #[serde(skip_serializing_if = "unset")]
    pub response: Option<Parts>,
}

/// Which parts of a message the processor gets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Parts {
    #[serde(skip_serializing_if = "unset")]
    pub headers_mode: String,
    #[serde(skip_serializing_if = "unset")]
    pub body_mode: String,
    #[serde(skip_serializing_if = "unset")]
    pub trailers_mode: String,
    #[serde(skip_serializing_if = "unset")]
    pub max_body_bytes: i64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Metadata {
    #[serde(skip_serializing_if = "unset")]
    pub key: String,
    #[serde(skip_serializing_if = "unset")]
    pub value: String,
}
