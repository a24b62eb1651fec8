//! Reads the policies, auth methods and prepared queries of a Consul cluster with Curule's own code.

use acl::Rules;
use acl::rules::Syntax;
use serde_json::json;
use state::acl::AuthMethod;
use state::prepared_query::PreparedQuery;

use super::findings::Findings;
use super::survey::{Survey, text};

pub(super) fn judge(survey: &Survey, findings: &mut Findings) {
    for policy in &survey.policies {
        if let Some(what) = Rules::leniency(text(&policy["Rules"])) {
            findings
                .blockers
                .insert(format!("Policy {} has {what}, so Curule may grant other access. Correct it", policy["Name"]));
        }
        // Only old versions of Consul have the legacy syntax, and they do not say which policies use it.
        let parse = |syntax| Rules::parse_stored(text(&policy["Rules"]), syntax);
        if let (Err(error), Err(_)) = (parse(Syntax::Current), parse(Syntax::Legacy)) {
            findings
                .blockers
                .insert(format!("Policy {} cannot be read, so its tokens would fail: {error}", policy["Name"]));
        }
    }
    for method in survey.auth_methods.iter().filter(|method| method["Type"] == "jwt") {
        let read = serde_json::from_value::<AuthMethod>(json!({"Type": "jwt", "Config": method["Config"]}));
        let checked =
            read.map_err(|error| error.to_string()).and_then(|read| cluster::tokens::auth_method::check_offline(&read));
        if let Err(reason) = checked {
            findings.blockers.insert(format!("Auth method {}: logins would fail: {reason}", method["Name"]));
        }
    }
    for query in &survey.queries {
        let read = serde_json::from_value::<PreparedQuery>(query.clone());
        if let Ok(Err(error)) = read.map(|read| read.check_template()) {
            findings.blockers.insert(format!("Prepared query {} would fail: {error}", query["Name"]));
        }
    }
}
