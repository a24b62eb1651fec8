//! The settings of AWS's clients: environment variables, and the profiles in the two shared files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use net::http_client::Redirects;
use net::tls;

use crate::local;
use crate::request::ProviderClient;

/// Keys are in lower case, and no value is empty.
pub(super) type Section = BTreeMap<String, String>;

pub(super) struct Profiles<'a> {
    /// It trusts the configured CA bundle.
    pub caller: ProviderClient<'a>,
    /// By their headings: `profile <name>` or `sso-session <name>`.
    sections: BTreeMap<String, Section>,
}

impl<'a> Profiles<'a> {
    /// A missing file counts as empty. The credentials file takes precedence.
    pub(super) async fn load(caller: &ProviderClient<'a>) -> Self {
        let mut profiles = Profiles { caller: caller.clone(), sections: BTreeMap::new() };
        for (variable, usual) in
            [("AWS_CONFIG_FILE", ".aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials")]
        {
            let Some(path) = caller.variable(variable).map(PathBuf::from).or_else(|| caller.in_home(usual)) else {
                continue;
            };
            for (heading, section) in sections(&local::read(path).await.unwrap_or_default()) {
                let merged = profiles.sections.entry(heading).or_default();
                // A session token belongs to its access key.
                if section.contains_key("aws_access_key_id") {
                    merged.remove("aws_session_token");
                }
                merged.extend(section);
            }
        }
        // A signature is valid for one host, and the session token must not reach another.
        profiles.caller.api.redirects = Redirects::Off;
        if let Some(bundle) = profiles.setting("ca_bundle") {
            let settings = tls::Settings { ca_file: Some(bundle.into()), ..tls::Settings::default() };
            profiles.caller.api.tls = Some(settings.when_needed());
        }
        profiles
    }

    /// The profile that the environment names.
    pub(super) fn selected(&self) -> Option<String> {
        self.caller.variable("AWS_PROFILE").or_else(|| self.caller.variable("AWS_DEFAULT_PROFILE"))
    }

    pub(super) fn section(&self, kind: &str, name: &str) -> Option<&Section> {
        self.sections.get(&format!("{kind} {name}"))
    }

    /// The variable `AWS_<KEY>`, or else this key of the profile in use.
    pub(super) fn setting(&self, key: &str) -> Option<String> {
        self.caller.variable(&format!("AWS_{}", key.to_uppercase())).or_else(|| self.of_profile(key))
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.setting(key).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The region of the environment or the profile.
    pub(super) fn region(&self) -> Option<String> {
        let named = ["AWS_REGION", "AWS_DEFAULT_REGION"].iter().find_map(|name| self.caller.variable(name));
        named.or_else(|| self.of_profile("region"))
    }

    fn of_profile(&self, key: &str) -> Option<String> {
        self.section("profile", self.selected().as_deref().unwrap_or("default"))?.get(key).cloned()
    }
}

/// The sections of a shared file, in order.
fn sections(text: &str) -> Vec<(String, Section)> {
    let mut sections: Vec<(String, Section)> = Vec::new();
    let mut is_nested = false;
    for whole in text.lines() {
        let line = without_comment(whole).trim();
        if let Some((heading, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let heading = match heading.trim().split_once([' ', '\t']) {
                Some((kind @ ("profile" | "sso-session" | "services"), name)) => format!("{kind} {}", name.trim()),
                _ => format!("profile {}", heading.trim()),
            };
            sections.push((heading, Section::new()));
            is_nested = false;
        } else if let (Some((key, value)), Some((_, section))) = (line.split_once(['=', ':']), sections.last_mut()) {
            // Indented lines after a key without a value are the settings of one service.
            if is_nested && whole.starts_with([' ', '\t']) {
                continue;
            }
            is_nested = value.trim().is_empty();
            let value = unquoted(value.trim());
            section.extend((!value.is_empty()).then(|| (key.trim().to_lowercase(), value.to_owned())));
        }
    }
    sections
}

/// A comment begins at the start of a line or after a space.
fn without_comment(line: &str) -> &str {
    let mut signs = line.match_indices(['#', ';']).map(|(at, _)| &line[..at]);
    signs.find(|before| before.is_empty() || before.ends_with([' ', '\t'])).unwrap_or(line)
}

fn unquoted(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote).filter(|inside| !inside.contains(quote));
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}
