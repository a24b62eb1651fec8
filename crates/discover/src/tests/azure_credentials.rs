//! Which identity auto-join uses with Azure.

use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::RSA_PSS_2048_8192_SHA256;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::{MockServer, field, ok, rsa_key, verified};
use crate::azure::managed_identity::of_arc;
use crate::request::ProviderClient;

const JOIN: &str = "provider=azure subscription_id=s tag_name=a tag_value=b endpoint={here}";
const APPLICATION: [(&str, &str); 2] = [("AZURE_TENANT_ID", "t"), ("AZURE_CLIENT_ID", "app")];

/// Each source gives a token with its own name. A request for the machine's default identity gets this status.
async fn azure(default_status: u16) -> MockServer {
    let token = |name| format!(r#"{{"access_token": "{name}"}}"#);
    let api = MockServer::start(vec![
        ("/subscriptions/", ok(&["{}"])),
        ("client_secret=of-arm", ok(&[&token("arm")])),
        ("client_secret=of-azure", ok(&[&token("secret")])),
        ("client_assertion=federated", ok(&[&token("workload")])),
        ("client_assertion=ey", ok(&[&token("certificate")])),
        ("username=u&password=p", ok(&[&token("password")])),
        ("X-Identity-Header: h\r\n", ok(&[&token("app-service")])),
        ("clientid=of-ml ", ok(&[&token("machine-learning")])),
        ("POST /shell ", ok(&[&token("cloud-shell")])),
        ("client_id=app ", ok(&[&token("chosen")])),
        ("client_id=given ", ok(&[&token("given")])),
        ("%2F HTTP/1.1", vec![(default_status, token("default"))]),
    ])
    .await;
    api.write("federated", "federated\n");
    // `az` is the shell, which runs the script `account` that it finds in `PATH`.
    api.write("account", r#"echo '{"accessToken": "az"}'"#);
    std::os::unix::fs::symlink("/bin/bash", api.home.path().join("az")).unwrap();
    api
}

/// The token that the API got, or the error.
async fn used(api: &MockServer, arguments: &str, variables: &[(&str, &str)]) -> String {
    let variables = [variables, &[("PATH", "{home}")]].concat();
    if let Err(error) = api.find(&format!("{JOIN} {arguments}"), &variables).await {
        return error;
    }
    api.requests().last().unwrap().split_once("Bearer ").unwrap().1.lines().next().unwrap().to_owned()
}

#[tokio::test]
async fn sources_are_tried_in_the_order_of_go() {
    let sources: [(&str, &[(&str, &str)]); 8] = [
        ("arm", &[("ARM_TENANT_ID", "t"), ("ARM_CLIENT_ID", "c"), ("ARM_CLIENT_SECRET", "of-arm")]),
        ("secret", &[("AZURE_CLIENT_SECRET", "of-azure")]),
        ("password", &[("AZURE_USERNAME", "u"), ("AZURE_PASSWORD", "p")]),
        ("workload", &[("AZURE_FEDERATED_TOKEN_FILE", "{home}/federated")]),
        ("app-service", &[("IDENTITY_ENDPOINT", "http://{here}/app"), ("IDENTITY_HEADER", "h")]),
        ("chosen", &APPLICATION),
        ("default", &[("AZURE_TENANT_ID", "t")]),
        ("default", &[]),
    ];
    for (at, (name, _)) in sources.iter().enumerate() {
        let variables: Vec<_> = sources[at..].iter().flat_map(|(_, variables)| *variables).copied().collect();
        assert_eq!(used(&azure(200).await, "", &variables).await, *name);
    }
}

#[tokio::test]
async fn the_machine_has_an_identity_or_az_has_a_login() {
    let machine_learning =
        [("MSI_ENDPOINT", "http://{here}/ml"), ("MSI_SECRET", "s"), ("DEFAULT_IDENTITY_CLIENT_ID", "of-ml")];
    let only_machine = [("AZURE_TOKEN_CREDENTIALS", "ManagedIdentityCredential"), ("AZURE_CLIENT_SECRET", "of-azure")];
    for (default_status, arguments, variables, token) in [
        (200, "client_id=given", &[][..], "default"),
        (400, "client_id=given", &[], "given"),
        (200, "client_id=given", &[("AZURE_CLIENT_ID", "app")], "chosen"),
        (200, "", &[APPLICATION, only_machine].concat(), "chosen"),
        (200, "", &machine_learning, "machine-learning"),
        (200, "", &[("MSI_ENDPOINT", "http://{here}/shell")], "cloud-shell"),
        (400, "", &[], "az"),
    ] {
        assert_eq!(used(&azure(default_status).await, arguments, variables).await, token);
    }
}

#[tokio::test]
async fn a_source_that_fails_does_not_lead_to_another_principal() {
    for (variable, error) in [
        (("AZURE_CLIENT_SECRET", "s3cret"), "404"),
        (("AZURE_CLIENT_ID", "not-assigned"), "404"),
        (("AZURE_FEDERATED_TOKEN_FILE", "{home}/missing"), "open "),
        (("AZURE_CERTIFICATE_PATH", "{home}/federated"), "PKCS #12 files are not supported yet"),
        (("AZURE_TOKEN_CREDENTIALS", "EnvironmentCredential"), "no credentials"),
    ] {
        let said = used(&azure(200).await, "", &[&APPLICATION[..], &[variable]].concat()).await;
        assert!(said.contains(error) && !said.contains("s3cret"), "{said}");
    }
}

#[tokio::test]
async fn a_certificate_signs_an_assertion() {
    let (api, key) = (azure(200).await, rsa_key());
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    api.write("own.pem", &(key.serialize_pem() + &certificate.pem()));
    let variables = [
        APPLICATION,
        [("AZURE_CLIENT_CERTIFICATE_PATH", "{home}/own.pem"), ("AZURE_CLIENT_SEND_CERTIFICATE_CHAIN", "1")],
    ];
    assert_eq!(used(&api, "", &variables.concat()).await, "certificate");
    let [header, claims] = verified(&field(&api.requests()[0], "client_assertion"), &key, &RSA_PSS_2048_8192_SHA256);
    assert_eq!(header["x5t#S256"], URL_SAFE_NO_PAD.encode(digest(&SHA256, certificate.der())));
    assert_eq!(header["x5c"][0], wire::base64::encode(certificate.der()));
    assert!(claims["aud"] == api.filled("http://{here}/t/oauth2/v2.0/token") && claims["sub"] == "app", "{claims}");
}

#[tokio::test]
async fn arc_gets_only_the_content_of_its_own_keys() {
    for (file, is_sent) in [("keys/a.key", true), ("keys/a.txt", false), ("a.key", false), ("keys/../a.key", false)] {
        let challenge = vec![(401, format!("Basic realm={{home}}/{file}"))];
        let api = MockServer::start(vec![("Basic proof\r\n", ok(&["token"])), ("api-version", challenge)]).await;
        api.write(file, "proof");
        let (variables, keys) = (api.environment(&[]), api.filled("{home}/keys"));
        let answer =
            of_arc(&ProviderClient::new(&variables), &api.filled("http://{here}/"), "r", Path::new(&keys)).await;
        assert_eq!((answer.is_ok(), api.requests().len()), (is_sent, 1 + usize::from(is_sent)), "{file}");
    }
}
