//! What the `acl` commands send and print. The expected output is what Consul prints for the same responses.

use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use crate::stand_in::{Asked, FakeAgent, Outcome, Reply, run_in};

const TOKEN: &str = r#"{"AccessorID":"a1b2c3d4-0000-0000-0000-000000000001","SecretID":"s3cret","Description":"web",
    "Policies":[{"ID":"p1-id","Name":"reader"}],"Roles":[{"ID":"r1-id","Name":"api"}],
    "ServiceIdentities":[{"ServiceName":"web","Datacenters":["dc1","dc2"]},{"ServiceName":"db"}],
    "NodeIdentities":[{"NodeName":"n","Datacenter":"dc1"}],
    "TemplatedPolicies":[{"TemplateName":"builtin/service","TemplateVariables":{"name":"api"}},{"TemplateName":"builtin/dns"}],
    "Local":false,"AuthMethod":"ci","ExpirationTime":"2026-12-17T07:04:13Z","CreateTime":"2026-12-17T06:04:13.140127982Z",
    "Hash":"gA6N","CreateIndex":22,"ModifyIndex":23}"#;

const TOKEN_SHOWN: &str = "\
AccessorID:       a1b2c3d4-0000-0000-0000-000000000001
SecretID:         s3cret
Description:      web
Local:            false
Auth Method:      ci (Namespace: )
Create Time:      2026-12-17 06:04:13.140127982 +0000 UTC
Expiration Time:  2026-12-17 07:04:13 +0000 UTC
";

const GRANTS_SHOWN: &str = "\
Policies:
   p1-id - reader
Roles:
   r1-id - api
Service Identities:
   web (Datacenters: dc1, dc2)
   db (Datacenters: all)
Node Identities:
   n (Datacenter: dc1)
Templated Policies:
   builtin/service
      Name: api
      Datacenters: all
   builtin/dns
      Datacenters: all
";

const POLICY: &str = r#"{"ID":"p1b2c3d4-0000-0000-0000-000000000001","Name":"reader","Description":"reads",
    "Rules":"key_prefix \"\" { policy = \"read\" }","Datacenters":["dc1"],"Hash":"gA6N","CreateIndex":5,"ModifyIndex":6}"#;

const METHOD: &str = r#"{"Name":"ci","Type":"jwt","DisplayName":"CI","Description":"d","MaxTokenTTL":"5m0s","TokenLocality":"global",
    "Config":{"JWKSURL":"x"},"CreateIndex":5,"ModifyIndex":6}"#;

const RULE: &str = r#"{"ID":"b1b2c3d4-0000-0000-0000-000000000001","Description":"d","AuthMethod":"ci","Selector":"a == b",
    "BindType":"templated-policy","BindName":"builtin/service","BindVars":{"Name":"web"},"CreateIndex":5,"ModifyIndex":6}"#;

/// An agent with two tokens, two policies and so on, whose IDs start alike. It accepts all writes.
fn agent() -> FakeAgent {
    FakeAgent::new(|asked| {
        let twins = |field: &str| {
            Reply::ok(format!(r#"[{{"{field}":"abc1","Name":"one"}},{{"{field}":"abc2","Name":"two"}}]"#))
        };
        match (asked.method.as_str(), asked.path.as_str()) {
            ("DELETE", _) => Reply::ok("true"),
            (_, "/v1/acl/tokens") => twins("AccessorID"),
            (_, "/v1/acl/policies" | "/v1/acl/roles" | "/v1/acl/binding-rules") => twins("ID"),
            (_, path) if path.contains("nope") || path.contains("99999999") => Reply::new(404, "no such thing"),
            (_, path) if path.starts_with("/v1/acl/policy") => Reply::ok(POLICY),
            (_, path) if path.starts_with("/v1/acl/auth-method") => Reply::ok(METHOD),
            (_, path) if path.starts_with("/v1/acl/binding-rule") => Reply::ok(RULE),
            _ => Reply::ok(TOKEN),
        }
    })
}

fn run(agent: &FakeAgent, line: &str) -> Outcome {
    agent.run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command that must succeed, and returns the body of its last request.
#[track_caller]
fn sent(agent: &FakeAgent, line: &str) -> Value {
    let outcome = run(agent, line);
    assert_eq!((outcome.code, outcome.err.as_str()), (0, ""), "{line}");
    serde_json::from_slice(&agent.asked().pop().unwrap().body).unwrap()
}

fn temporary(name: &str, text: &str) -> String {
    let path = std::env::temp_dir().join(format!("curule-acl-{}-{name}", std::process::id()));
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_token_is_printed_for_people_and_for_programs() {
    let agent = agent();
    let read = "acl token read -accessor-id a1b2c3d4-0000-0000-0000-000000000001";
    assert_eq!(run(&agent, read).out, format!("{TOKEN_SHOWN}{GRANTS_SHOWN}\n"));
    let meta = "Hash:             800e8d\nCreate Index:     22\nModify Index:     23\n";
    assert_eq!(run(&agent, &format!("{read} -meta")).out, format!("{TOKEN_SHOWN}{meta}{GRANTS_SHOWN}\n"));
    let out = run(&agent, &format!("{read} -format=json")).out;
    assert!(
        out.starts_with("{\n    \"CreateIndex\": 22,\n    \"ModifyIndex\": 23,\n    \"AccessorID\": \"a1b2"),
        "{out}"
    );
    assert!(out.contains("\"TemplateVariables\": {\n                \"Name\": \"api\"\n"), "{out}");
    assert!(
        out.ends_with("    \"CreateTime\": \"2026-12-17T06:04:13.140127982Z\",\n    \"Hash\": \"gA6N\"\n}\n"),
        "{out}"
    );
    assert_eq!(run(&agent, &format!("{read} -format=x")).err, "Unknown format: x\n");
    let list = run(&agent, "acl token list").out;
    assert!(
        list.contains("+0000 UTC\n\nName:             two\nAccessorID:       abc2\n"),
        "no blank line between tokens: {list}"
    );
}

#[test]
fn an_id_may_be_a_unique_prefix() {
    let agent = agent();
    run(&agent, "acl token delete -accessor-id abc1");
    assert_eq!(agent.lines(), ["GET /v1/acl/tokens", "DELETE /v1/acl/token/abc1"]);
    for (line, err) in [
        ("acl token delete -accessor-id ab", "Error determining token ID: Partial token ID is not unique\n"),
        ("acl token delete -accessor-id zz", "Error determining token ID: No such token ID with prefix: zz\n"),
        ("acl role delete -id zz", "Error determining role ID: No such role ID with prefix: zz\n"),
        ("acl policy delete -id ab", "Error determining policy ID: Partial policy ID is not unique\n"),
        ("acl token create -policy-id zz", "Error resolving policy ID : No such policy ID with prefix: zz\n"),
        (
            "acl binding-rule read -id zz",
            "Error determining binding rule ID: no such rule ID with prefix: zz: ACL not found\n",
        ),
    ] {
        let outcome = run(&agent, line);
        assert_eq!((outcome.code, outcome.err.as_str()), (1, err), "{line}");
    }
    run(&agent, "acl token delete -id anonymous");
    run(&agent, "acl policy read -id global-management");
    let lines = agent.lines();
    assert_eq!(
        lines[lines.len() - 2..],
        [
            "DELETE /v1/acl/token/00000000-0000-0000-0000-000000000002",
            "GET /v1/acl/policy/00000000-0000-0000-0000-000000000001",
        ],
        "what is built in is known without asking"
    );
}

#[test]
fn an_invalid_format_is_rejected_before_writing() {
    let agent = agent();
    for line in
        ["acl token create -policy-name a -format=x", "acl bootstrap -format=x", "acl policy create -name a -format=x"]
    {
        assert_eq!(run(&agent, line).err, "Unknown format: x\n", "{line}");
    }
    assert_eq!(agent.lines(), [""; 0]);
}

#[test]
fn a_new_token_has_what_the_flags_name() {
    let agent = agent();
    let body = sent(
        &agent,
        "acl token create -description d -policy-name a -policy-id abc1 -role-name b -role-id abc2 -service-identity \
         s:dc1,dc2 -service-identity t -node-identity n:dc1 -templated-policy builtin/service -var Name:web -local \
         -expires-ttl 1m",
    );
    assert_eq!(body["Policies"], json!([{ "ID": "", "Name": "a" }, { "ID": "abc1", "Name": "" }]));
    assert_eq!(body["Roles"], json!([{ "ID": "", "Name": "b" }, { "ID": "abc2", "Name": "" }]));
    assert_eq!(
        body["ServiceIdentities"],
        json!([{ "ServiceName": "s", "Datacenters": ["dc1", "dc2"] }, { "ServiceName": "t" }])
    );
    assert_eq!(body["NodeIdentities"], json!([{ "NodeName": "n", "Datacenter": "dc1" }]));
    assert_eq!(
        body["TemplatedPolicies"],
        json!([{ "TemplateName": "builtin/service", "TemplateVariables": { "Name": "web" } }])
    );
    assert_eq!((&body["Local"], &body["ExpirationTTL"]), (&json!(true), &json!(60_000_000_000u64)));
    for (line, err) in [
        ("-service-identity a:b:c", "Malformed -service-identity argument: \"a:b:c\"\n"),
        ("-node-identity a", "Malformed -node-identity argument: \"a\"\n"),
        ("-templated-policy a -var b", "malformed -var argument: \"b\", expecting VariableName:Value\n"),
        ("-templated-policy-file /nowhere", "Failed to read file: open /nowhere: no such file or directory\n"),
    ] {
        assert_eq!(run(&agent, &format!("acl token create {line}")).err, err);
    }
    assert!(run(&agent, "acl token create -description d").err.starts_with("Cannot create a token without specifying"));
}

#[test]
fn templated_policies_can_be_read_from_a_file() {
    let agent = agent();
    let two =
        "TemplatedPolicy \"builtin/service\" { Name = \"web\" }\nTemplatedPolicy \"builtin/node\" { name = \"n\" }\n";
    let file = temporary("templates", two);
    let body = sent(&agent, &format!("acl role create -name r -templated-policy-file {file}"));
    assert_eq!(
        body["TemplatedPolicies"],
        json!([
            { "TemplateName": "builtin/service", "TemplateVariables": { "Name": "web" } },
            { "TemplateName": "builtin/node", "TemplateVariables": { "Name": "n" } },
        ])
    );
    let preview = run(&agent, &format!("acl templated-policy preview -file {file}"));
    assert_eq!(preview.err, "Can only preview a single templated policy at a time.\n");
    std::fs::remove_file(file).unwrap();
}

#[test]
fn a_changed_token_keeps_what_no_flag_names() {
    let agent = agent();
    let update = "acl token update -accessor-id a1b2c3d4-0000-0000-0000-000000000001";
    let reader = json!({ "ID": "p1-id", "Name": "reader" });
    let plain = sent(&agent, &format!("{update} -description new"));
    assert_eq!(plain["Description"], "new");
    assert_eq!(plain["Policies"], json!([reader]));
    assert_eq!(plain["ServiceIdentities"][0]["ServiceName"], "web");
    assert!(plain["NodeIdentities"].is_array());
    let emptied = sent(&agent, &format!("{update} -service-identity="));
    assert_eq!((&emptied["ServiceIdentities"], &emptied["NodeIdentities"]), (&Value::Null, &plain["NodeIdentities"]));
    let moved = sent(&agent, &format!("{update} -node-identity other:dc1"));
    assert_eq!(moved["NodeIdentities"], json!([{ "NodeName": "other", "Datacenter": "dc1" }]));
    assert_eq!(moved["ServiceIdentities"], plain["ServiceIdentities"]);

    let changed = sent(&agent, &format!("{update} -policy-name a -append-role-name b -append-service-identity db:dc1"));
    assert_eq!(changed["Policies"], json!([{ "ID": "", "Name": "a" }]));
    assert_eq!(changed["Roles"], json!([{ "ID": "r1-id", "Name": "api" }, { "ID": "", "Name": "b" }]));
    assert_eq!(
        changed["ServiceIdentities"],
        json!([
            { "ServiceName": "web", "Datacenters": ["dc1", "dc2"] },
            { "ServiceName": "db", "Datacenters": ["dc1"] },
        ])
    );
    let replaced = sent(&agent, &format!("{update} -replace-templated-policy builtin/node -var name:x"));
    assert_eq!(replaced["TemplatedPolicies"].as_array().unwrap().len(), 1);
    let appended = sent(&agent, &format!("{update} -append-templated-policy builtin/node -var name:x"));
    assert_eq!(appended["TemplatedPolicies"].as_array().unwrap().len(), 3);

    let merged = run(&agent, &format!("{update} -merge-policies -policy-name reader -policy-name a"));
    assert!(merged.err.starts_with("merge-policies is deprecated."), "{}", merged.err);
    let body: Value = serde_json::from_slice(&agent.asked().pop().unwrap().body).unwrap();
    assert_eq!(body["Policies"], json!([reader, { "ID": "", "Name": "a" }]));

    let both = run(&agent, &format!("{update} -policy-name a -append-policy-id abc1"));
    assert!(both.err.starts_with("Cannot combine the use of policy-id/policy-name flags with append- variants. "));
}

#[test]
fn policy_updates_keep_unspecified_fields() {
    let agent = agent();
    let update = "acl policy update -id p1b2c3d4-0000-0000-0000-000000000001";
    let body = sent(&agent, &format!("{update} -description= -rules x"));
    assert_eq!((&body["Name"], &body["Description"], &body["Rules"]), (&json!("reader"), &json!(""), &json!("x")));
    assert_eq!(body["Datacenters"], json!(["dc1"]));
    let body = sent(&agent, &format!("{update} -no-merge -name a"));
    assert_eq!((&body["Name"], &body["Rules"], &body["Datacenters"]), (&json!("a"), &json!(""), &Value::Null));
    assert_eq!(
        run(&agent, "acl policy read -name reader -meta").out,
        "ID:           p1b2c3d4-0000-0000-0000-000000000001\nName:         reader\nDescription:  reads\nDatacenters:  \
         dc1\nHash:         800e8d\nCreate Index: 5\nModify Index: 6\nRules:\nkey_prefix \"\" { policy = \"read\" }\n"
    );
    assert!(run(&agent, "acl policy list").out.starts_with("one:\n   ID:           abc1\n   Description:  \n"));
    run(&agent, "acl policy read -name a/b");
    assert_eq!(agent.lines().pop().unwrap(), "GET /v1/acl/policy/name/a%252Fb");
    assert_eq!(run(&agent, "acl policy read -name nope").err, "Error policy not found: nope\n");
    let unnamed = run(&agent, "acl policy create");
    assert!(unnamed.err.starts_with("Missing required '-name' flag\nUsage: consul acl policy create -name NAME"));
}

#[test]
fn auth_method_and_binding_rule_updates_keep_unspecified_fields() {
    let agent = agent();
    let body = sent(&agent, "acl auth-method update -name ci -description new");
    let mut expect: Value = serde_json::from_str(METHOD).unwrap();
    expect["Description"] = "new".into();
    assert_eq!(body, expect);
    assert_eq!(
        run(&agent, "acl auth-method read -name ci").out,
        "Name:          ci\nType:          jwt\nDisplayName:   CI\nDescription:   d\nMaxTokenTTL:   5m0s\nTokenLocality: \
         global\nConfig:\n{\n  \"JWKSURL\": \"x\"\n}\n"
    );
    let update = "acl binding-rule update -id b1b2c3d4-0000-0000-0000-000000000001";
    let body = sent(&agent, &format!("{update} -bind-type=templated-policy -selector="));
    assert_eq!((&body["Selector"], &body["BindVars"]), (&json!(""), &json!({ "Name": "web" })));
    let body = sent(&agent, &format!("{update} -bind-name=x"));
    assert_eq!((&body["BindType"], &body["BindVars"]), (&json!("service"), &Value::Null), "the flag has a default");
    let shown = run(&agent, "acl binding-rule read -id b1b2c3d4-0000-0000-0000-000000000001").out;
    assert!(shown.contains("BindVars:     \n     - Name: web\nSelector:     a == b\n"), "{shown}");
}

#[test]
fn an_expanded_token_shows_all_rules() {
    let agent = FakeAgent::new(|_| {
        Reply::ok(format!(
            r#"{{"ExpandedPolicies":[{{"ID":"p1-id","Name":"reader","Rules":"a\nb"}}],"ExpandedRoles":[{{"ID":"r1-id","Name":"api",
            "Policies":[{{"ID":"p1-id"}}]}}],"AgentACLDefaultPolicy":"deny","ResolvedByAgent":"vm",{}"#,
            &TOKEN[1..]
        ))
    });
    let read = "acl token read -expanded -accessor-id a1b2c3d4-0000-0000-0000-000000000001";
    let out = run(&agent, read).out;
    let policy = "Policy Name: reader\n\t\tID: p1-id\n\t\tDescription: \n\t\tRules:\n\t\t\ta\n\t\t\tb\n\n";
    assert!(out.starts_with(&format!("{TOKEN_SHOWN}Policies:\n\t{policy}Service Identities:\n")), "{out}");
    assert!(out.contains("\tName: db (Datacenters: all)\n\t\tDescription: synthetic policy generated from"), "{out}");
    assert!(out.contains("\t\tRules:\n\t\t\tservice \"db\" {\n\t\t\t\tpolicy = \"write\"\n\t\t\t}\n"), "{out}");
    assert!(out.contains("Roles:\n\tRole Name: api\n\t\tID: r1-id\n"), "{out}");
    assert_eq!(agent.lines(), ["GET /v1/acl/token/a1b2c3d4-0000-0000-0000-000000000001?expanded=true"]);
    let all: Value = serde_json::from_str(&run(&agent, &format!("{read} -format=json")).out).unwrap();
    assert_eq!((&all["ResolvedByAgent"], &all["SecretID"]), (&json!("vm"), &json!("s3cret")));
    let own = run(&agent, "acl token read -expanded -self");
    assert!(own.err.starts_with("Cannot use both -expanded and -self."));
}

#[test]
fn the_first_token_may_be_given_a_secret() {
    let agent = agent();
    assert_eq!(run(&agent, "acl bootstrap").code, 0);
    assert_eq!(agent.asked().pop().unwrap().body, b"");
    agent.run_reading(&["acl", "bootstrap", "-"], b" hush\n");
    assert_eq!(agent.asked().pop().unwrap().body, br#"{"BootstrapSecret":"hush"}"#);
    let missing = run(&agent, "acl bootstrap /nowhere").err;
    assert_eq!(
        missing,
        "Error reading provided token: Failed to read file: open /nowhere: no such file or directory\n"
    );
}

#[test]
fn older_agents_are_asked_by_older_names() {
    let agent = FakeAgent::new(|asked| match asked.path.as_str() {
        "/v1/agent/token/agent_recovery" | "/v1/agent/token/dns" => Reply::new(404, "unknown"),
        "/v1/agent/token/default" => Reply::new(403, "Permission denied"),
        _ => Reply::ok(""),
    });
    assert_eq!(run(&agent, "acl set-agent-token recovery x").out, "ACL token \"recovery\" set successfully\n");
    assert_eq!(agent.lines(), ["PUT /v1/agent/token/agent_recovery", "PUT /v1/agent/token/agent_master"]);
    for (line, err) in [
        ("default x", "Failed to set ACL token \"default\": Unexpected response code: 403 (Permission denied)\n"),
        ("dns x", "Failed to set ACL token \"dns\": Unexpected response code: 404 (unknown)\n"),
        ("zork x", "Unknown token type\n"),
        ("agent", "Error! Missing TOKEN argument\n"),
        ("a b c", "Error! Too many arguments: expected 2 got 3\n"),
    ] {
        assert_eq!(run(&agent, &format!("acl set-agent-token {line}")).err, err, "{line}");
    }
}

#[test]
fn login_sends_no_token_and_writes_a_private_file() {
    let agent = agent();
    let (bearer, sink) = (temporary("bearer", " jwt\n"), temporary("sink", "old"));
    let address = agent.address.to_string();
    let environment = [("CONSUL_HTTP_ADDR", address.as_str()), ("CONSUL_HTTP_TOKEN", "mine")];
    let environment = || environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let login =
        ["login", "-method=ci", "-meta=a=b", "-token=x", "-bearer-token-file", &bearer, "-token-sink-file", &sink];
    assert_eq!(run_in(environment(), &login, b""), Outcome { code: 0, out: String::new(), err: String::new() });
    let asked = agent.asked().pop().unwrap();
    assert_eq!((asked.line().as_str(), asked.header("x-consul-token")), ("POST /v1/acl/login", None));
    assert_eq!(asked.body, br#"{"AuthMethod":"ci","BearerToken":"jwt","Meta":{"a":"b"}}"#);
    assert_eq!(std::fs::read_to_string(&sink).unwrap(), "s3cret");
    assert_eq!(std::fs::metadata(&sink).unwrap().permissions().mode() & 0o777, 0o600);

    assert_eq!(run_in(environment(), &["logout", "-token-file", &sink], b"").code, 0);
    let asked = agent.asked().pop().unwrap();
    assert_eq!((asked.line().as_str(), asked.header("x-consul-token")), ("POST /v1/acl/logout", Some("s3cret")));
    std::fs::write(&bearer, "\n").unwrap();
    assert_eq!(run_in(environment(), &login, b"").err, format!("No bearer token found in {bearer}\n"));
    for file in [bearer, sink] {
        std::fs::remove_file(file).unwrap();
    }
}

#[test]
fn old_rules_are_translated_without_an_agent() {
    let offline = |line: &[&str], input: &[u8]| run_in([].into(), line, input);
    let translate = ["acl", "translate-rules", "-"];
    let old = b"key \"a\" { policy = \"read\" }";
    assert_eq!(offline(&translate, old).out, "key_prefix \"a\" {\n  policy = \"read\"\n}\n");
    assert!(offline(&translate, b"key").err.starts_with("Error translating rules: Failed to parse rules: At 1:"));
    assert_eq!(offline(&translate[..2], b"").err, "Error! Missing TRANSLATE argument\n");

    let agent = FakeAgent::new(|asked: &Asked| {
        let rules = if asked.header("x-consul-token") == Some("old") { r#"operator=\"read\""# } else { "" };
        Reply::ok(format!(r#"{{"Rules":"{rules}"}}"#))
    });
    assert_eq!(run(&agent, "acl translate-rules -token-secret old").out, "operator = \"read\"\n");
    let new = run(&agent, "acl translate-rules -token-accessor a1b2c3d4-0000-0000-0000-000000000001");
    assert_eq!(new.err, "Token is not a legacy token with rules\n");
}

#[test]
fn an_explanation_is_also_an_exit_code() {
    let agent = FakeAgent::new(|asked| match asked.parameter("access") {
        Some("read") => Reply::ok(
            r#"{"Allowed":true,"AccessorID":"a1","Resource":"key","Segment":"app/x","Access":"read","Policy":"reader",
            "Rule":"key_prefix \"\" {\n  policy = \"read\"\n}","Default":false,"Needed":null}"#,
        ),
        _ => Reply::ok(
            r#"{"Allowed":false,"AccessorID":"a1","Resource":"operator","Segment":"","Access":"write","Policy":null,
            "Rule":null,"Default":true,"Needed":"operator = \"write\""}"#,
        ),
    });
    let may = run(&agent, "acl explain -accessor-id a1b2c3d4-0000-0000-0000-000000000001 key:read app/x");
    let expect = "Allowed:    yes\nToken:      a1\nAsked for:  key:read\nOn:         \"app/x\"\nPolicy:     reader\nRule:       \
                  key_prefix \"\" {\n              policy = \"read\"\n            }\n\n";
    assert_eq!((may.code, may.out.as_str()), (0, expect));
    let may_not = run(&agent, "acl explain operator:write");
    let expect = "Allowed:    no\nToken:      a1\nAsked for:  operator:write\nBecause of: the default policy; no rule \
                  speaks of it\nNeeded:     operator = \"write\"\n\n";
    assert_eq!((may_not.code, may_not.out.as_str()), (2, expect));
    assert_eq!(
        agent.lines(),
        [
            "GET /v1/acl/explain?access=read&accessor=a1b2c3d4-0000-0000-0000-000000000001&resource=key&segment=app%2Fx",
            "GET /v1/acl/explain?access=write&resource=operator&segment=",
        ]
    );
}
