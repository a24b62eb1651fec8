//! The gauges that read this agent: its pools, its state and its certificates.
//!
//! Not here: recording and sending metrics (`observe::telemetry`).

mod certificates;
mod expiry;
mod report;
mod services;

pub use certificates::CertificateMeter;
pub use expiry::ExpiryThresholds;
pub use report::record_version;
pub use services::ServiceGauges;
