//! Which instances auto-join finds in Google's cloud, and with which account.

use aws_lc_rs::signature::RSA_PKCS1_2048_8192_SHA256;
use serde_json::{Value, json};

use super::{MockServer, field, ok, rsa_key, verified};

const GCLOUD: &str = ".config/gcloud/application_default_credentials.json";

/// Each source gives a token with its own name. A request for the instance's project gets this status.
async fn google(project_status: u16) -> MockServer {
    let instance = |address: &str, tag: &str, role: &str| json!({"tags": {"items": [tag]}, "labels": {"role": role}, "networkInterfaces": [{"networkIP": address}]});
    let page = json!({"items": {
        "zones/us-east1-b": {"instances": [instance("1", "consul", "server"), instance("2", "consul", "client")]},
        "zones/us-east10-b": {"instances": [instance("3", "other", "server")]},
    }});
    let token = |name: &str| ok(&[&json!({"access_token": name}).to_string()]);
    let api = MockServer::start(vec![
        ("aggregated/instances?maxResults=500&returnPartialSuccess=true", ok(&[&page.to_string()])),
        ("project/project-id", vec![(project_status, "of-instance".to_owned())]),
        ("service-accounts/default/token", token("instance")),
        ("assertion=ey", token("key")),
        ("refresh_token=r&client_id=c&client_secret=s", token("user")),
        ("Authorization: Basic Yzpz\r\n", token("workforce")),
        ("subject_token=outside", token("federated")),
        ("GET /subject ", ok(&[r#"{"id": "outside"}"#])),
        ("POST /impersonate ", ok(&[r#"{"accessToken": "impersonated"}"#])),
    ])
    .await;
    api.write("subject", "outside\n");
    api
}

/// The project and the token of the request to the API, or the error.
async fn used(api: &MockServer, arguments: &str, variables: &[(&str, &str)]) -> String {
    if let Err(error) =
        api.find(&format!("provider=gce tag_value=consul endpoint={{here}} {arguments}"), variables).await
    {
        return error;
    }
    let request = api.requests().pop().unwrap();
    let token = request.split_once("Bearer ").unwrap().1.lines().next().unwrap();
    format!("{} {token}", request.split('/').nth(4).unwrap())
}

fn user(kind: &str) -> Value {
    json!({"type": kind, "client_id": "c", "client_secret": "s", "refresh_token": "r", "token_uri": "http://{here}/"})
}

#[tokio::test]
async fn instances_match_all_of_tag_label_and_whole_zone() {
    for (arguments, found) in [
        ("tag_value=consul", "1 2"),
        ("label_key=role label_value=server", "1 3"),
        ("tag_value=consul label_key=role label_value=server", "1"),
        ("label_key=role label_value=server zone_pattern=us-east1", ""),
        ("label_key=role label_value=server zone_pattern=us-east1-.*|east10-b", "1"),
    ] {
        let said = google(200).await.find(&format!("provider=gce endpoint={{here}} {arguments}"), &[]).await.unwrap();
        assert_eq!(said.join(" "), found, "{arguments}");
    }
    for arguments in ["", "tag_value=consul label_key=role", "tag_value=consul label_value=server"] {
        let said = google(200).await.find(&format!("provider=gce endpoint={{here}} {arguments}"), &[]).await;
        assert!(said.unwrap_err().contains("give tag_value, or label_key and label_value"));
    }
}

#[tokio::test]
async fn files_and_projects_are_tried_in_the_order_of_go() {
    let key = rsa_key();
    let account = json!({"type": "service_account", "project_id": "of-key", "client_email": "a@b",
        "private_key_id": "1", "private_key": key.serialize_pem(), "token_uri": "http://{here}/"});
    let named = [("GOOGLE_APPLICATION_CREDENTIALS", "{home}/named")];
    for (project_status, arguments, variables, expected) in [
        (200, "credentials_file={home}/key project_name=given", &named[..], "given key"),
        (200, "credentials_file={home}/key", &[], "of-instance key"),
        (404, "credentials_file={home}/key", &[], "of-key key"),
        (200, "", &named, "of-instance workforce"),
        (200, "", &[], "of-instance user"),
        (200, "", &[("HOME", "{home}/empty")], "of-instance instance"),
    ] {
        let api = google(project_status).await;
        api.write("key", &account.to_string());
        api.write("named", &user("external_account_authorized_user").to_string());
        api.write(GCLOUD, &user("authorized_user").to_string());
        assert_eq!(used(&api, arguments, variables).await, expected);
        if expected.ends_with(" key") {
            let request = api.requests().into_iter().find(|request| request.starts_with("POST")).unwrap();
            let [header, claims] = verified(&field(&request, "assertion"), &key, &RSA_PKCS1_2048_8192_SHA256);
            assert!(header["kid"] == "1" && claims["iss"] == "a@b", "{header} {claims}");
        }
    }
}

#[tokio::test]
async fn a_file_may_be_in_utf16() {
    for (name, arguments) in [(GCLOUD, ""), ("named", "credentials_file={home}/named")] {
        let api = google(200).await;
        api.write(name, &user("authorized_user").to_string());
        api.convert_to_utf16(name);
        assert_eq!(used(&api, arguments, &[]).await, "of-instance user");
    }
}

#[tokio::test]
async fn an_account_may_be_external_or_impersonated() {
    let external =
        |source: Value| json!({"type": "external_account", "token_url": "http://{here}/", "credential_source": source});
    let impersonating = |mut account: Value| {
        account["service_account_impersonation_url"] = "http://{here}/impersonate".into();
        account
    };
    let in_file = external(json!({"file": "{home}/subject"}));
    let format = json!({"type": "json", "subject_token_field_name": "id"});
    let by_user = json!({"type": "impersonated_service_account", "source_credentials": user("authorized_user")});
    for (account, expected, source) in [
        (in_file.clone(), "p federated", None),
        (external(json!({"url": "http://{here}/subject", "format": format})), "p federated", None),
        (impersonating(in_file), "p impersonated", Some("federated")),
        (impersonating(by_user), "p impersonated", Some("user")),
        (external(json!({"environment_id": "aws1", "url": "http://{here}/"})), "not supported yet", None),
        (json!({"type": "gdch_service_account"}), "not supported yet", None),
    ] {
        let api = google(200).await;
        api.write(GCLOUD, &account.to_string());
        let said = used(&api, "project_name=p", &[]).await;
        assert!(said.ends_with(expected), "{account}: {said}");
        assert!(source.is_none_or(|source| api.requests()[1].contains(&format!("Bearer {source}\r\n"))));
    }
}
