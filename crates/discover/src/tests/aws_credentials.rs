//! Which principal and region auto-join and `login` use with AWS.

use super::{MockServer, SILENCE, field, instances, ok};
use crate::aws::SignedRequest;
use crate::aws::login::Login;

const JOIN: &str = "provider=aws tag_key=a endpoint={here} sts_endpoint={here}";
const KEYS: &str = "aws_access_key_id = file\naws_secret_access_key = s3cret\n";
const PROCESS: &str = r#"credential_process = echo '{"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "s"}'"#;
const WEB_IDENTITY: [(&str, &str); 2] = [("AWS_WEB_IDENTITY_TOKEN_FILE", "{home}/token"), ("AWS_ROLE_ARN", "web")];

/// Each source gives an access key with its own name. The metadata service answers requests for a token like this.
async fn aws(token_status: u16) -> MockServer {
    let keys = |id| format!(r#"{{"AccessKeyId": "{id}", "SecretAccessKey": "s", "Token": "t"}}"#);
    let role = |id| {
        format!(
            "<R><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken></R>"
        )
    };
    let twice = |body: &str| ok(&[body, body]);
    let portal = r#"{"roleCredentials": {"accessKeyId": "sso", "secretAccessKey": "s", "sessionToken": "t"}}"#;
    let api = MockServer::start(vec![
        ("PUT /latest/api/token", vec![(token_status, "session".to_owned()); 2]),
        ("instance-identity/document", ok(&[r#"{"region": "instance"}"#])),
        ("security-credentials/ HTTP", twice("a-role\n")),
        ("security-credentials/a-role", twice(&keys("instance"))),
        ("Authorization: of-container\r\n", twice(&keys("container"))),
        ("GET /federation/credentials?account_id=12&role_name=r ", twice(portal)),
        ("RoleArn=web&WebIdentityToken=a.token", twice(&role("web"))),
        ("RoleArn=first", twice(&role("first"))),
        ("RoleArn=second", twice(&role("second"))),
        ("DescribeInstances", ok(&[&instances("10.0.0.1", "")])),
    ])
    .await;
    api.write("token", "a.token\n");

    // Named by the SHA-1 of "corp", and of "wide".
    let corp = ".aws/sso/cache/ee0bfd2552fbd840c02cc48b6e823320543c450f.json";
    let wide = ".aws/sso/cache/414768af9d215e9c9e57d087f0d15005222eb5b5.json";
    for sso_cache in [corp, wide] {
        api.write(sso_cache, r#"{"accessToken": "of-sso"}"#);
    }
    api.convert_to_utf16(wide);
    api
}

/// The access key, day, region and service in a signature.
fn scope(signed: &str) -> Vec<&str> {
    signed.split_once("Credential=").unwrap().1.split('/').collect()
}

/// The access keys that signed the requests of auto-join, or its error. `login` must end with the same key.
async fn signers(config: &str, variables: &[(&str, &str)]) -> String {
    let api = aws(200).await;
    api.write(".aws/config", config);
    let joined = api.find(&format!("{JOIN} region=r"), variables).await;
    let requests = api.requests();
    let login = Login { region: "r".into(), sts_endpoint: api.filled("http://{here}"), ..Login::default() };
    match (joined, login.bearer_token(&api.environment(variables)).await) {
        (Ok(_), Ok(token)) => {
            let signed = requests.iter().filter(|request| request.contains("Credential="));
            let keys: Vec<_> = signed.map(|request| scope(request)[0]).collect();
            let token = SignedRequest::from_token(&token).unwrap();
            assert_eq!(scope(token.header("authorization").unwrap())[0], *keys.last().unwrap());
            keys.join(" ")
        }
        (Err(error), Err(_)) => error,
        _ => panic!("auto-join and login differ for {config:?}"),
    }
}

#[tokio::test]
async fn sources_are_tried_in_the_order_of_go() {
    let container = [
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://{here}/"),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "of-container"),
    ];
    let old_names = [("AWS_ACCESS_KEY", "variable"), ("AWS_SECRET_KEY", "s")];
    let profile = format!("[default]\n{KEYS}");
    assert_eq!(signers(&profile, &[old_names, WEB_IDENTITY, container].concat()).await, "variable");
    assert_eq!(signers(&profile, &[WEB_IDENTITY, container].concat()).await, "web");
    assert_eq!(signers(&profile, &container).await, "file");
    assert_eq!(signers("[default]\nregion = other", &container).await, "container");
    assert_eq!(signers("", &[]).await, "instance");
}

#[tokio::test]
async fn the_default_profile_chooses_the_principal() {
    let sso = "sso_account_id = 12\nsso_role_name = r";
    for (config, keys) in [
        (PROCESS.to_owned(), "process"),
        ("role_arn = first".to_owned(), "instance first"),
        ("role_arn = first\ncredential_source = Ec2InstanceMetadata".to_owned(), "instance first"),
        ("role_arn = web\nweb_identity_token_file = {home}/token".to_owned(), "web"),
        (format!("role_arn = first\nsource_profile = default\n{KEYS}"), "file first"),
        (format!("role_arn = first\nsource_profile = b\n[profile b]\nrole_arn = second\n{KEYS}"), "file first"),
        (
            format!("role_arn = second\nsource_profile = b\n[profile b]\nrole_arn = first\n{PROCESS}"),
            "process first second",
        ),
        (format!("{sso}\nsso_session = corp\n[sso-session corp]\nsso_region = r"), "sso"),
        (format!("{sso}\nsso_start_url = corp\nsso_region = r"), "sso"),
        (format!("{sso}\nsso_start_url = wide\nsso_region = r"), "sso"),
    ] {
        assert_eq!(signers(&format!("[default]\n{config}"), &[("AWS_ENDPOINT_URL_SSO", "http://{here}")]).await, keys);
    }
}

#[tokio::test]
async fn a_source_that_fails_does_not_lead_to_another_principal() {
    for (config, variables, error) in [
        ("credential_process = echo s3cret; false", &[][..], "credential_process: exit status: 1"),
        ("credential_process = echo s3cret", &[], "unexpected response"),
        ("role_arn = unknown", &[], "404"),
        ("role_arn = first\nsource_profile = default", &[], "leads back"),
        ("role_arn = first\nsource_profile = b", &[], "\"b\" is not in the shared files"),
        ("role_arn = first\nsource_profile = b\n[profile b]", &[], "has no credentials"),
        ("role_arn = first\ncredential_source = Environment", &[], "the environment has no keys"),
        ("role_arn = first\nmfa_serial = 1", &[], "mfa_serial"),
        ("credential_source = Ec2InstanceMetadata", &[], "needs role_arn"),
        ("sso_start_url = new\nsso_region = r\nsso_account_id = 1\nsso_role_name = r", &[], "run `aws sso login`"),
        ("", &[("AWS_DEFAULT_PROFILE", "b")], "\"b\" is not in the shared files"),
        ("", &WEB_IDENTITY[..1], "needs AWS_ROLE_ARN"),
    ] {
        let said = signers(&format!("[default]\n{config}"), variables).await;
        assert!(said.contains(error) && !said.contains("s3cret"), "{config}: {said}");
    }
}

#[tokio::test]
async fn shared_files_may_have_comments_quotes_and_nested_settings() {
    let config = "\u{feff}[ profile  mine ] # ours\r\n; role_arn = first\r\n  AWS_Access_Key_ID: \"file\" # old\r\n\
                  s3 =\r\n  role_arn = second\r\naws_secret_access_key = s#3\r\n[other]\r\nrole_arn = first";
    assert_eq!(signers(config, &[("AWS_PROFILE", "mine")]).await, "file");
}

#[tokio::test]
async fn roles_get_their_session_name_and_external_id() {
    let api = aws(200).await;
    api.write(".aws/config", &format!("[default]\nrole_arn = first\nrole_session_name = a\nexternal_id = b c\n{KEYS}"));
    api.find(&format!("{JOIN} region=r"), &[]).await.unwrap();
    let request = api.requests().remove(0);
    assert_eq!(
        ["Action", "RoleSessionName", "ExternalId"].map(|name| field(&request, name)),
        ["AssumeRole", "a", "b c"]
    );
    let api = aws(200).await;
    api.find(&format!("{JOIN} region=r"), &[&WEB_IDENTITY[..], &[("AWS_ROLE_SESSION_NAME", "d")]].concat())
        .await
        .unwrap();
    assert_eq!(field(&api.requests()[0], "RoleSessionName"), "d");
}

#[tokio::test]
async fn the_instance_is_asked_without_a_token_if_it_gives_none() {
    let text = format!("{JOIN} region=r");
    for (status, variables, works) in [
        (SILENCE, &[][..], true),
        (403, &[], true),
        (404, &[], true),
        (405, &[], true),
        (400, &[], false),
        (403, &[("AWS_EC2_METADATA_V1_DISABLED", "true")], false),
    ] {
        let api = aws(status).await;
        assert_eq!(api.find(&text, variables).await.is_ok(), works, "{status}");
        assert!(!api.requests().concat().to_lowercase().contains("x-aws-ec2-metadata-token:"));
    }
}

#[tokio::test]
async fn the_region_of_the_instance_comes_before_that_of_the_environment() {
    let elsewhere = ("AWS_EC2_METADATA_DISABLED", "true");
    for (variables, region) in [
        (&[("AWS_REGION", "variable")][..], "instance"),
        (&[("AWS_REGION", "variable"), elsewhere], "variable"),
        (&[elsewhere], "profile"),
    ] {
        let api = aws(200).await;
        api.write(".aws/config", &format!("[default]\nregion = profile\n{KEYS}"));
        api.find(JOIN, variables).await.unwrap();
        assert_eq!(scope(api.requests().last().unwrap())[2], region);
    }
}
