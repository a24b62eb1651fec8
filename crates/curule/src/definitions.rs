//! Services and checks of configuration files, as the agent and the command line need them.

use cli::{ServiceDefinitions, ToValidate};
use config::definition::Definition;
use config::runtime::Runtime;
use config::{Flags, Loaded, Sources};
use go::Case as _;
use local::check::definition::CheckDefinition;
use local::service::ServiceDefinition;
use serde_json::Value;

use crate::{files, initial_config};

/// The services and checks of a configuration.
pub(crate) struct Definitions {
    pub services: Vec<ServiceDefinition>,
    pub checks: Vec<CheckDefinition>,
}

impl Definitions {
    /// Decodes the definitions as the API would.
    pub(crate) fn of(runtime: &Runtime) -> Result<Definitions, String> {
        let services = runtime.service_definitions.iter().map(service_body);
        let services = services.map(|body| serde_json::from_value(body).map_err(|error| unreadable(&error)));
        let checks = runtime.check_definitions.iter().map(check);
        Ok(Definitions { services: services.collect::<Result<_, _>>()?, checks: checks.collect::<Result<_, _>>()? })
    }
}

fn unreadable(error: &serde_json::Error) -> String {
    format!("a definition cannot be read: {error}")
}

fn check(written: &Definition) -> Result<CheckDefinition, String> {
    let mut definition: CheckDefinition = serde_json::from_value(written.body()).map_err(|error| unreadable(&error))?;
    let check = &mut definition.check;
    check.status = status(&check.status);
    // Compat: the API requires a name, but files do not.
    if check.name.is_empty() {
        check.name.clone_from(&definition.id);
    }
    Ok(definition)
}

/// The registration of a check, with a valid initial status.
fn check_body(written: &Definition) -> Value {
    let mut body = written.body();
    if let Some(Value::String(written)) = body.get_mut("Status") {
        *written = status(written);
    }
    body
}

/// The registration of a service, with valid initial statuses for its checks.
fn service_body(written: &Definition) -> Value {
    fn settle(service: &mut Value) {
        for check in service.get_mut("Checks").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(Value::String(written)) = check.get_mut("Status") {
                *written = status(written);
            }
        }
        if let Some(sidecar) = service.pointer_mut("/Connect/SidecarService") {
            settle(sidecar);
        }
    }
    let mut body = written.body();
    settle(&mut body);
    body
}

/// Checks the cloud providers of a join list, and returns warnings. A provider that only Consul has is an error only if
/// the list has no other way to join.
fn check_providers(key: &str, addresses: &[String]) -> Result<Vec<String>, String> {
    let has_other_way = addresses.iter().any(|text| !discover::is_missing_provider(text));
    let mut warnings = Vec::new();
    for text in addresses.iter().filter(|text| discover::is_provider_spec(text)) {
        match discover::check(text) {
            Ok(_) => {}
            Err(error) if has_other_way && discover::is_missing_provider(text) => {
                warnings.push(format!("{key}: {error}. Only the other entries are used"));
            }
            Err(error) => return Err(format!("{key}: {error}")),
        }
    }
    Ok(warnings)
}

/// Rejects definitions that cannot be registered, naming each one, and warns about those with minor problems.
pub(crate) fn checked(mut loaded: Loaded) -> Result<Loaded, String> {
    let runtime = &loaded.runtime;
    let mut warnings = check_providers("retry_join", &runtime.joining.lan.addresses)?;
    warnings.extend(check_providers("retry_join_wan", &runtime.joining.wan.addresses)?);
    crate::authority::initial(runtime)?;
    crate::enrollment::check(runtime)?;
    if !crate::backups::settings(runtime)?.targets.is_empty() && !runtime.server {
        warnings.push("config key \"backups\" has no effect on a client agent".to_owned());
    }
    warnings.extend(files::lost_backslashes(runtime));
    let Definitions { services, checks } = Definitions::of(runtime)?;
    for (mut definition, written) in services.into_iter().zip(&runtime.service_definitions) {
        let name = definition.name.clone();
        for check in definition.all_checks() {
            check.validate().map_err(|reason| format!("service {name:?}: check {:?}: {reason}", check.name))?;
        }
        let body = written.body();
        let statuses = body["Checks"].as_array().into_iter().flatten().filter_map(|check| check["Status"].as_str());
        warnings.extend(statuses.filter_map(status_fault).map(|fault| format!("service {name:?}: {fault}")));
        warnings.extend(definition.port_warnings());
        warnings.extend(definition.refuse_bad_addresses().err().map(|fault| format!("service {name:?}: {fault}")));
        // Compat: the API rejects these addresses, but files may use them.
        if matches!(definition.address.as_str(), "0.0.0.0" | "::" | "[::]") {
            warnings.push(format!(
                "service {name:?}: clients cannot connect to the address {}; leave it out to use the node's",
                definition.address
            ));
            definition.address.clear();
        }
        // Compat: a service without a name is accepted here, and refused when it is registered.
        if !name.is_empty() {
            definition.validate().map_err(|error| {
                let error = error.to_string();
                let reason = error.strip_prefix("Validation failed: ").unwrap_or(&error);
                format!("service {name:?}: {reason}")
            })?;
        }
    }
    for (definition, written) in checks.iter().zip(&runtime.check_definitions) {
        let check = &definition.check;
        check.validate().map_err(|reason| format!("check {:?}: {reason}", check.name))?;
        warnings.extend(status_fault(written.text("Status")).map(|fault| format!("check {:?}: {fault}", check.name)));
    }
    initial_config::config_entries(runtime)?;
    initial_config::max_level(runtime)?;
    for (name, _) in initial_config::feature_gates(runtime)?.iter().filter(|(_, enabled)| **enabled) {
        warnings.push(format!("feature {name:?} is not supported yet; only Consul agents act on its gate"));
    }
    loaded.warnings.extend(warnings);
    Ok(loaded)
}

/// Compat: `validate` accepts these checks, and the agent then refuses to start.
pub(crate) fn require_runnable_checks(runtime: &Runtime, is_first_start: bool) -> Result<(), String> {
    let Definitions { services, checks } = Definitions::of(runtime)?;
    let has_script = checks.iter().any(|definition| definition.check.is_script())
        || services.iter().any(|service| service.all_checks().any(|check| check.is_script()));

    if has_script && !runtime.agent_checks.enable_local_scripts {
        return Err("a check runs a script, so the agent needs enable_local_script_checks = true".to_owned());
    }

    // A check may also belong to a sidecar, or to a service that an earlier run has stored.
    let ids: Vec<_> = services.iter().map(|service| service.node_service().id.lower_case()).collect();
    let is_unknown = |id: &String| {
        let id = id.lower_case();
        !id.is_empty()
            && !ids.iter().any(|own| [id.as_str(), id.trim_end_matches("-sidecar-proxy")].contains(&own.as_str()))
    };
    match checks.iter().map(|check| &check.service_id).find(|id| is_first_start && is_unknown(id)) {
        Some(id) => Err(format!("a check has the service_id {id:?}, which no file defines")),
        None => Ok(()),
    }
}

/// The warning for an invalid initial status of a check.
fn status_fault(written: &str) -> Option<String> {
    let registered = status(written);
    (registered != written).then(|| {
        format!("the status {written:?} is none of passing, warning and critical; the check begins as {registered}")
    })
}

/// The initial status of a check. Compat: an invalid status is not fatal; the check starts as critical.
fn status(written: &str) -> String {
    let lower = written.lower_case();
    if matches!(lower.as_str(), "" | "passing" | "warning" | "critical") { lower } else { "critical".to_owned() }
}

/// `validate`: warnings, or the reason why the configuration is invalid.
pub(crate) fn validate(asked: &ToValidate) -> Result<Vec<String>, String> {
    let mut loaded = checked(config::load_here(flags_of(asked)).map_err(|error| error.to_string())?)?;
    loaded.warnings.extend(files::faults(&loaded.runtime));
    Ok(loaded.warnings)
}

/// `validate -print-data-dir`: merges the files, but does not check whether an agent would start with them.
pub(crate) fn read_data_dir(asked: &ToValidate) -> Result<String, String> {
    let sources = Sources::read(flags_of(asked)).map_err(|error| error.to_string())?;
    let (merged, _) = sources.merge().map_err(|error| error.to_string())?;

    let data_dir = merged.text("data_dir").filter(|dir| !dir.is_empty()).ok_or("data_dir is missing or empty")?;
    Ok(data_dir.to_owned())
}

fn flags_of(asked: &ToValidate) -> Flags {
    Flags {
        config_paths: asked.paths.clone(),
        config_format: Some(asked.format.clone()).filter(|format| !format.is_empty()),
        ..Flags::default()
    }
}

/// `services register FILE`: the service definitions of files, as bodies of the agent API.
pub(crate) fn read_services(paths: &[String]) -> Result<ServiceDefinitions, String> {
    let flags = Flags { config_paths: paths.to_vec(), dev: true, ..Flags::default() };
    let sources = Sources::read(flags).map_err(|error| error.to_string())?;
    let loaded = config::load(&sources, &config::Host::of_this_process()).map_err(|error| error.to_string())?;
    let loaded = checked(loaded)?;
    let bodies = loaded.runtime.service_definitions.iter().map(service_body).collect();
    let checks = loaded.runtime.check_definitions.iter().map(check_body).collect();
    Ok(ServiceDefinitions { warnings: loaded.warnings, bodies, checks })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::read_services;

    const FILE: &str = r#"
        services {
          id = "w1" name = "web" tags = ["a"] port = 80 address = "1.2.3.4" meta { k = "v" } enable_tag_override = true
          tagged_addresses { lan { address = "5.6.7.8" port = 9 } } weights { passing = 3 warning = 2 }
          check { id = "c1" name = "cn" args = ["a", "b"] interval = "90s" deregister_critical_service_after = "1h30m" }
          checks = [{ ttl = "30s" }, { h2ping = "a:1" interval = "1s" h2ping_use_tls = false }]
        }
        services { name = "side" connect { sidecar_service {} } locality { region = "r" } }
        services {
          name = "proxy" kind = "connect-proxy" port = 1
          proxy { destination_service_name = "web" config { a = 1 } upstreams = [{ destination_name = "db" local_bind_port = 5 }] }
        }"#;

    #[test]
    fn a_backslash_that_was_not_doubled_is_reported() {
        let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
        std::fs::write(&file, r#"log_file = "C:\temp\agent.log"  pid_file = "C:\\temp\\agent.pid""#).unwrap();
        let warnings = read_services(&[file.path().display().to_string()]).unwrap().warnings;
        let expected = r#"the path "C:\temp\agent.log" has a control character. Double each backslash, or use /"#;
        assert_eq!(warnings.iter().filter(|warning| warning.contains("control")).collect::<Vec<_>>(), [expected]);
    }

    #[test]
    fn definitions_of_files_become_bodies() {
        let file = std::env::temp_dir().join(format!("curule-services-{}.hcl", std::process::id()));
        std::fs::write(&file, FILE).unwrap();
        let read = read_services(&[file.to_str().unwrap().to_owned()]);
        std::fs::remove_file(&file).unwrap();
        let weights = json!({ "Passing": 1, "Warning": 1 });
        let expect: Vec<Value> = vec![
            json!({
                "ID": "w1", "Name": "web", "Tags": ["a"], "Port": 80, "Address": "1.2.3.4", "Meta": { "k": "v" },
                "EnableTagOverride": true, "TaggedAddresses": { "lan": { "Address": "5.6.7.8", "Port": 9 } },
                "Weights": { "Passing": 3, "Warning": 2 },
                "Checks": [
                    { "TTL": "30s", "OutputMaxSize": 4096 },
                    { "H2PING": "a:1", "H2PingUseTLS": false, "Interval": "1s", "OutputMaxSize": 4096 },
                    {
                        "CheckID": "c1", "Name": "cn", "ScriptArgs": ["a", "b"], "Interval": "1m30s",
                        "DeregisterCriticalServiceAfter": "1h30m0s", "OutputMaxSize": 4096
                    },
                ],
            }),
            json!({
                "Name": "side", "Weights": weights, "Locality": { "Region": "r", "Zone": "" },
                "Connect": { "SidecarService": { "Weights": weights } },
            }),
            json!({
                "Name": "proxy", "Kind": "connect-proxy", "Port": 1, "Weights": weights,
                "Proxy": {
                    "DestinationServiceName": "web", "Config": { "a": 1 },
                    "Upstreams": [{ "DestinationType": "service", "DestinationName": "db", "LocalBindPort": 5 }],
                },
            }),
        ];
        assert_eq!(read.unwrap().bodies, expect);
    }
}
