//! Logins with `aws-iam`, against a mock of STS and IAM on loopback.
//!
//! Every method names the mock as both endpoints, and commands run with the metadata service turned off.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

use conformance::{Call, Value, json};
use discover::aws::SignedRequest;
use parking_lot::Mutex;

use crate::harness::{Home, Process, wait_until};

const ACLS: &str = r#"acl { enabled = true default_policy = "deny" tokens { initial_management = "root" } }"#;
const CALLER: &str = "<GetCallerIdentityResponse xmlns='https://sts.amazonaws.com/doc/2011-06-15/'>\
    <GetCallerIdentityResult><Arn>arn:aws:sts::12:assumed-role/web/i-1</Arn><UserId>AROA1:i-1</UserId>\
    <Account>12</Account></GetCallerIdentityResult></GetCallerIdentityResponse>";
const ROLE: &str = "<GetRoleResponse><GetRoleResult><Role><Arn>arn:aws:iam::12:role/shop/web</Arn><Path>/shop/</Path>\
    <RoleId>AROA1</RoleId><Tags> <member><Key>team</Key><Value>blue</Value></member> </Tags></Role></GetRoleResult>\
    </GetRoleResponse>";

#[derive(Default)]
struct Mock {
    /// Status and body, in order.
    answers: Vec<(u16, String)>,
    requests: Vec<String>,
}

struct World {
    agent: Process,
    home: Home,
    url: String,
    mock: Arc<Mutex<Mock>>,
}

fn serve(listener: &TcpListener, mock: &Mutex<Mock>) {
    for mut stream in listener.incoming().flatten().map(BufReader::new) {
        let head: Vec<_> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut request = head.join("\n").to_lowercase();
        stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).expect("the body arrives");
        let mut mock = mock.lock();
        mock.requests.push(request);
        let (status, body) = mock.answers.remove(0);
        let _ = write!(stream.get_mut(), "HTTP/1.0 {status} X\r\nContent-Type: text/xml\r\n\r\n{body}");
    }
}

impl World {
    fn start() -> World {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let home = Home::dev().config(ACLS);
        let world = World { agent: home.start_alone(), home, url, mock: Arc::default() };
        let mock = Arc::clone(&world.mock);
        std::thread::spawn(move || serve(&listener, &mock));
        wait_until("ACLs are ready", || world.agent.get("/v1/acl/token/self?token=root").send().code == 200);
        world
    }

    fn method(&self, arn: &str, mut config: Value) -> Call {
        config["BoundIAMPrincipalARNs"] = json!([arn]);
        config["STSEndpoint"] = json!(self.url);
        config["IAMEndpoint"] = json!(format!("{}/iam", self.url));
        self.agent
            .put_json("/v1/acl/auth-method?token=root", &json!({ "Name": "m", "Type": "aws-iam", "Config": config }))
    }

    fn bind(&self, selector: &str, name: &str) {
        let rule = json!({ "AuthMethod": "m", "Selector": selector, "BindType": "service", "BindName": name });
        self.agent.put_json("/v1/acl/binding-rule?token=root", &rule).status(200);
    }

    /// Runs `login` while AWS gives these answers. Returns the service identities of the new token, or the error.
    fn log_in(&self, flags: &[&str], answers: &[(u16, &str)]) -> String {
        self.mock.lock().answers = answers.iter().map(|(status, body)| (*status, (*body).to_owned())).collect();
        self.home.write(".aws/config", "[profile p]\nregion = eu-west-1\n");
        self.home.write(".aws/credentials", "[p]\naws_access_key_id = id\naws_secret_access_key = s3cret\n");
        let output = Command::new(env!("CARGO_BIN_EXE_curule"))
            .args(["login", "-method=m", "-token-sink-file=token", "-aws-auto-bearer-token"])
            .args(["-aws-sts-endpoint", &self.url, "-http-addr", &self.agent.http.to_string()])
            .args(flags)
            .current_dir(self.home.path())
            .env_clear()
            .envs([("AWS_EC2_METADATA_DISABLED", "true"), ("AWS_PROFILE", "p"), ("HOME", ".")])
            .output()
            .expect("the binary runs");
        if !output.status.success() {
            return String::from_utf8_lossy(&output.stderr).into_owned();
        }
        let token = std::fs::read_to_string(self.home.path().join("token")).expect("it was written");
        self.agent.get("/v1/acl/token/self").header("X-Consul-Token", &token).json()["ServiceIdentities"].to_string()
    }
}

#[test]
fn only_a_bound_principal_that_aws_confirms_gets_a_token() {
    let world = World::start();
    world.method("arn:aws:iam::12:role/web", json!({ "MaxRetries": 1 })).status(200);
    world.bind("entity_id == AROA1", "${entity_name}-${account_id}");
    assert_eq!(world.log_in(&[], &[(503, ""), (200, CALLER)]), r#"[{"ServiceName":"web-12"}]"#);
    let request = world.mock.lock().requests.remove(0);
    assert!(request.contains("/eu-west-1/sts/aws4_request") && !request.contains("s3cret"), "{request}");
    for (status, answer, error) in [
        (403, CALLER.to_owned(), "received error code 403"),
        (200, CALLER.replace("/web/", "/web2/"), "IAM principal arn:aws:iam::12:role/web2 is not trusted"),
        (200, CALLER.replace("assumed-role/web/i-1", "user/web"), "is not trusted"),
        (200, CALLER.replace("assumed-role/web/i-1", "root"), "unrecognized arn"),
        (200, format!("<Other>{CALLER}</Other>"), "exactly one GetCallerIdentityResponse"),
    ] {
        let said = world.log_in(&[], &[(status, &answer)]);
        assert!(said.contains(error), "{said}");
    }
}

#[test]
fn details_of_the_own_entity_allow_wildcards_and_tags() {
    let world = World::start();
    let config = json!({ "EnableIAMEntityDetails": true, "IAMEntityTags": ["team"], "ServerIDHeaderValue": "us" });
    world.method("arn:aws:iam::12:role/shop/*", json!({})).send().contains("Must set EnableIAMEntityDetails");
    world.method("arn:aws:iam::*:role/web", config.clone()).send().contains("Only one wildcard");
    world.method("arn:aws:s3:::web", config.clone()).send().contains("Invalid principal ARN");
    world.method("arn:aws:iam::12:role/shop/*", config).status(200);
    world.bind("entity_tags.team == blue and entity_path == `/shop/`", "${entity_tags.team}");
    world.bind("entity_tags.unlisted matches `.*`", "never");
    let flags = ["-aws-server-id-header-value=us", "-aws-include-entity"];
    let with_role = |role: &str| world.log_in(&flags, &[(200, CALLER), (200, CALLER), (200, role)]);
    assert_eq!(with_role(ROLE), r#"[{"ServiceName":"blue"}]"#);
    let request = world.mock.lock().requests.remove(2);
    assert!(request.starts_with("post /iam/ ") && request.contains("Action=GetRole&RoleName=web"), "{request}");
    assert!(with_role(&ROLE.replace("AROA1", "AROA2")).contains("unique id mismatch"));
    assert!(with_role(&ROLE.replace("shop", "bank")).contains("is not trusted"));
    assert!(world.log_in(&flags[..1], &[]).contains("missing header \"X-Consul-IAM-GetEntity-Method\""));
}

#[test]
fn an_invalid_token_is_not_sent_to_aws() {
    let world = World::start();
    world.method("arn:aws:iam::12:role/web", json!({ "ServerIDHeaderValue": "us" })).status(200);
    let unsigned = "AWS4-HMAC-SHA256 Credential=c, SignedHeaders=host, Signature=s";
    for (query, more_body, header, error) in [
        ("?Action=Other", "", None, "query parameters"),
        ("", "&Action=Other", None, "only GetCallerIdentity"),
        ("", "", Some(("x-amz-target", "Other")), "invalid request header"),
        ("", "", Some(("x-consul-iam-serverid", "them")), "but got \"them\""),
        ("", "", Some(("AUTHORIZATION", "again")), "exactly one string"),
        ("", "", None, "wasn't signed"),
    ] {
        let headers = [("x-consul-iam-serverid", "us"), ("authorization", unsigned)].into_iter().chain(header);
        let request = SignedRequest {
            url: format!("{}/{query}", world.url),
            headers: headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            body: format!("Action=GetCallerIdentity{more_body}"),
        };
        let login = json!({ "AuthMethod": "m", "BearerToken": request.to_token() });
        world.agent.post("/v1/acl/login", login.to_string()).status(500).contains(error);
    }
    assert!(world.mock.lock().requests.is_empty());
}
