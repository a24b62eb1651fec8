//! The configuration of Envoy proxies in the service mesh.
//!
//! [`plan`] computes the [`Resources`] of a proxy from its registration and from [`input`]s, and notes which inputs it
//! has read. A [`delta::Stream`] decides which of them to send, and when. [`bootstrap`] writes the file that makes Envoy
//! connect to an agent. gRPC's libraries use the same plans through a [`proxyless::Stream`].
//!
//! Not here: reading the inputs, tokens, and gRPC (the `ads` crate).

mod access_log;
pub mod bootstrap;
pub mod dataplane;
pub mod delta;
mod envoy;
pub mod input;
pub mod message;
mod patch;
pub mod plan;
mod proto;
pub mod proxyless;
mod rbac;
mod resource;
pub mod spread;
mod version;

pub use crate::resource::{Kind, Resources};
pub use crate::version::{ENVOY_MIN, ENVOY_RELEASES, Version};
