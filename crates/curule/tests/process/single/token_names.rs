//! `TokenNameFormat`: the names of tokens that logins create.

use conformance::{base64, json};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};

use crate::harness::{Home, wait_until};
use crate::single::commands::run;

const ROOT: &str = "9b4c5f0e-6d0a-4d3a-8f0e-2f6f1f2c7a11";

fn jwt(key: &KeyPair) -> String {
    let encode = |bytes: &[u8]| base64(bytes).replace('+', "-").replace('/', "_").replace('=', "");
    let signed =
        format!("{}.{}", encode(br#"{"alg":"EdDSA"}"#), encode(br#"{"sub":"Alice","nbf":1,"exp":9000000000}"#));
    format!("{signed}.{}", encode(&key.sign(signed.as_bytes()).expect("the key signs")))
}

#[test]
fn logins_name_their_tokens() {
    let home = Home::dev().config(&format!("acl {{ enabled = true tokens {{ initial_management = {ROOT:?} }} }}"));
    let agent = home.start();
    let acl = |line: &str| run(&agent, ROOT, &format!("acl {line}").split(' ').collect::<Vec<_>>());
    wait_until("the first token is there", || acl("token read -self").0 == 0);
    let key = KeyPair::generate_for(&PKCS_ED25519).expect("there is randomness");
    let config = json!({"JWTValidationPubKeys": [key.public_key_pem()], "ClaimMappings": {"sub": "user"}});
    let method = json!({"Name": "ci", "Type": "jwt", "Config": config});
    agent.put_json("/v1/acl/auth-method", &method).header("X-Consul-Token", ROOT).status(200);
    assert!(acl("auth-method read -name=ci").1.contains("TokenNameFormat: ${auth_method_type}-${auth_method_name}\n"));
    assert_eq!(acl("binding-rule create -method=ci -bind-type=service -bind-name=web").0, 0);
    let login =
        || agent.post("/v1/acl/login", json!({"AuthMethod": "ci", "BearerToken": jwt(&key)}).to_string()).json();
    assert!(login()["Name"].as_str().is_some_and(|name| name.starts_with("jwt-ci-")));

    let (code, said) = acl("auth-method update -name=ci -token-name-format=${value.other}");
    assert!(code == 1 && said.contains("unknown variable accessed: value.other"), "{said}");
    assert_eq!(acl("auth-method update -name=ci -token-name-format=${value.user}@${auth_method_name}").0, 0);
    let token = login();
    let [name, accessor] = ["Name", "AccessorID"].map(|field| token[field].as_str().expect("it has one"));
    assert!(name.strip_prefix("Alice@ci-").is_some_and(|number| number.parse::<u64>().is_ok()), "{name}");
    // A client that knows no names does not remove it.
    agent.put(format!("/v1/acl/token/{accessor}"), r#"{"Local": true}"#).header("X-Consul-Token", ROOT).status(200);
    assert!(acl("token list").1.contains(&format!("Name:             {name}\n")));
}
