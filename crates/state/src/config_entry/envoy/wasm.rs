//! The arguments of `builtin/wasm`.

use go::quote;
use serde::Deserialize;

use super::Faults;
use super::callout::{Target, duration};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Wasm {
    protocol: String,
    proxy_type: String,
    listener_type: String,
    plugin_config: Plugin,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Plugin {
    vm_config: Vm,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Vm {
    runtime: String,
    code: Code,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Code {
    local: Local,
    remote: Remote,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Local {
    filename: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Remote {
    #[serde(rename = "HttpURI")]
    source: Target,
    #[serde(rename = "SHA256")]
    checksum: String,
    retry_policy: RetryPolicy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RetryPolicy {
    retry_back_off: BackOff,
    num_retries: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BackOff {
    base_interval: String,
    max_interval: String,
}

impl Wasm {
    pub(super) fn check(&self, faults: &mut Faults) {
        if !matches!(&*self.protocol, "tcp" | "http") {
            faults.add(format!("unsupported Protocol {}, expected \"tcp\" or \"http\"", quote(&self.protocol)));
        }
        faults.require_sidecar(&self.proxy_type);
        if !matches!(&*self.listener_type, "inbound" | "outbound") {
            let given = quote(&self.listener_type);
            faults.add(format!("unsupported ListenerType {given}, expected \"inbound\" or \"outbound\""));
        }
        let Vm { runtime, code: Code { local, remote } } = &self.plugin_config.vm_config;
        if !matches!(&**runtime, "" | "v8" | "wamr" | "wavm" | "wasmtime") {
            faults.add(format!("unsupported runtime {}", quote(runtime)));
        }
        if local.filename.is_empty() == (remote.source.service.name.is_empty() && remote.source.uri.is_empty()) {
            faults.add("VmConfig.Code must provide exactly one of Local or Remote data source");
        }
        if local.filename.is_empty() {
            remote.check(faults);
        }
    }
}

impl Remote {
    fn check(&self, faults: &mut Faults) {
        if self.source.service.name.is_empty() || self.source.uri.is_empty() {
            faults.add("both Service and URI are required for Remote data sources");
        }
        if self.checksum.is_empty() {
            faults.add("SHA256 checksum is required for Remote data sources");
        }
        duration("HttpURI.Timeout", &self.source.timeout, faults);
        if self.retry_policy.num_retries < 0 {
            faults.add("RetryPolicy.NumRetries must be greater than or equal to 0");
        }
        let BackOff { base_interval, max_interval } = &self.retry_policy.retry_back_off;
        let base = duration("RetryBackOff.BaseInterval", base_interval, faults);
        let max = duration("RetryBackOff.MaxInterval", max_interval, faults);
        if base.is_some_and(|base| base.0 <= 0) || max.is_some_and(|max| max.0 < base.unwrap_or_default().0) {
            faults.add(format!(
                "RetryBackOff.BaseInterval {} must be greater than zero and less than or equal to RetryBackOff.MaxInterval {}",
                quote(base_interval),
                quote(max_interval)
            ));
        }
    }
}
