//! Limits, header names and texts of the HTTP API that both an agent and the command line must know.

use std::time::Duration;

/// The header of responses about an invalid key name while validation is off.
pub const KV_WARNING_HEADER: &str = "x-consul-kv-warning";

/// The header of a list of feature gates whose policy the leader has not stored yet.
pub const FEATURE_GATES_UNINITIALIZED_HEADER: &str = "x-consul-feature-gates-uninitialized";

/// The longest recording of a profile.
pub const PROFILE_SPAN_MAX: Duration = Duration::from_secs(3600);

/// How many other members may relay the answer to a keyring operation.
pub const RELAY_FACTOR_MAX: i64 = 5;

/// The error for a relay factor out of range.
pub const RELAY_FACTOR_RANGE: &str = "Relay factor must be in range: [0, 5]";

/// The error for a license report.
pub const NO_UTILIZATION: &str = "operator utilization requires Consul Enterprise";
