//! The Vault provider.

use conformance::json;

use super::{ROOTS, WEB, active_root, configure, get, next_leaf, text, trusts, vault_stand_in};
use crate::harness::{Home, wait_until};

#[test]
fn the_root_rotates_to_vault_within_it_and_back() {
    let (home, (address, vault)) = (Home::dev(), vault_stand_in::start("s.right"));
    let agent = home.start();
    let config =
        |token, root| json!({"Address": address, "Token": token, "RootPKIPath": root, "IntermediatePKIPath": "dc1/"});
    let refused = configure(&agent, "vault", config("s.wrong", "one")).status(500).contains("permission denied");
    assert!(!refused.text().contains("s.wrong"));
    for (provider, config) in
        [("vault", config("s.right", "one")), ("vault", config("s.right", "two")), ("consul", json!({}))]
    {
        let (old_root, old_leaf) = (active_root(&agent), get(&agent, WEB));
        configure(&agent, provider, config).status(200);
        let leaf = next_leaf(&agent, &old_leaf).json();
        assert!(trusts(&old_root, &leaf) && trusts(&active_root(&agent), &leaf) && leaf != old_leaf);
        wait_until("the token is renewed", || vault.lock().renewals > 0);
    }
    assert!(!home.log().contains("s.right"));
}

#[test]
fn a_server_waits_for_vault_and_logs_in_again() {
    let (home, (address, vault)) = (Home::durable(), vault_stand_in::start("first"));
    let role = home.write("role", "mesh\n");
    let home = home.config(&format!(
        r#"connect {{ ca_provider = "vault" ca_config {{
            address = {address:?} root_pki_path = "root" intermediate_pki_path = "dc1"
            auth_method {{ type = "approle" params {{ role_id_file_path = {role:?} }} }}
        }} }}"#
    ));
    vault.lock().is_sealed = true;
    let agent = home.start();
    wait_until("the cause is logged", || home.log().contains("Vault is sealed"));
    vault.lock().is_sealed = false;
    let (roots, root) = (get(&agent, ROOTS), active_root(&agent));
    vault.lock().token = "second".to_owned();
    assert!(trusts(&root, &agent.get(WEB).json()));

    agent.crash();
    let agent = home.start();
    assert!(trusts(&root, &get(&agent, WEB)));
    assert_eq!(get(&agent, ROOTS), roots, "a new leader keeps the intermediate");
}

#[test]
fn a_standby_redirects_and_the_environment_names_the_namespace() {
    let [(address, standby), (active_address, active)] = ["token"; 2].map(vault_stand_in::start);
    standby.lock().active = Some(active_address);
    let home = Home::dev().under(&["env", "VAULT_NAMESPACE=admin"]);
    let agent = home.start();
    let config = json!({"Address": address, "Token": "token", "RootPKIPath": "a", "IntermediatePKIPath": "b"});
    configure(&agent, "vault", config).status(200);
    assert!(trusts(&active_root(&agent), &get(&agent, WEB)));
    assert_eq!(active.lock().namespace, "admin");
}

#[test]
fn leaves_may_become_longer_than_the_first_intermediate() {
    let (home, (address, _vault)) = (Home::dev(), vault_stand_in::start("token"));
    let agent = home.start();
    let days_of_leaf = |root: &str, [leaf, intermediate, root_ttl]: [u32; 3]| {
        let [leaf, intermediate, root_ttl] = [leaf, intermediate, root_ttl].map(|days| format!("{}h", days * 24));
        let config = json!({"Address": address, "Token": "token", "RootPKIPath": root, "IntermediatePKIPath": "leaves",
            "LeafCertTTL": leaf, "IntermediateCertTTL": intermediate, "RootCertTTL": root_ttl});
        configure(&agent, "vault", config).status(200);
        let issued = agent.get(format!("{WEB}-{root}-{leaf}")).json();
        let issued = ca::Certificate::from_pem(text(&issued["CertPEM"])).expect("it is a certificate");
        (issued.not_after - issued.not_before + 43_200) / 86_400
    };
    assert_eq!(days_of_leaf("long", [3, 10, 3650]), 3);
    assert_eq!(days_of_leaf("long", [30, 365, 3650]), 30);
    // No intermediate of this root can last long enough.
    assert_eq!(days_of_leaf("short", [3, 10, 10]), 3);
    assert_eq!(days_of_leaf("short", [30, 365, 3650]), 10);
}

#[test]
fn only_the_servers_own_configuration_can_name_a_socket() {
    let (home, (_, vault)) = (Home::dev(), vault_stand_in::start("token"));
    let socket = home.path().join("vault");
    vault_stand_in::also_on_socket(&socket, vault);
    let own = format!("unix://{}", socket.display());
    let home = home.config(&format!(
        r#"connect {{ ca_provider = "vault"
            ca_config {{ address = {own:?} token = "token" root_pki_path = "a" intermediate_pki_path = "b" }} }}"#
    ));
    let agent = home.start();
    assert!(trusts(&active_root(&agent), &get(&agent, WEB)));
    let config =
        json!({"Address": format!("{own}2"), "Token": "token", "RootPKIPath": "a", "IntermediatePKIPath": "b"});
    configure(&agent, "vault", config).status(500).contains("own configuration");
}

#[test]
fn the_api_can_name_credential_files_only_in_token_dirs() {
    let (home, (address, _vault)) = (Home::dev(), vault_stand_in::start("token"));
    let (inside, outside) = (home.write("tokens/role", "mesh"), home.write("tokens-other/role", "mesh"));
    let directory = home.path().join("tokens");
    std::os::unix::fs::symlink(&outside, directory.join("link")).unwrap();
    let home = home.config(&format!("token_dirs = {directory:?}"));
    let agent = home.start();
    let login = |file| {
        let method = json!({"Type": "approle", "Params": {"role_id_file_path": file}});
        configure(
            &agent,
            "vault",
            json!({"Address": address, "AuthMethod": method, "RootPKIPath": "a", "IntermediatePKIPath": "b"}),
        )
    };
    for file in [outside, directory.join("../tokens-other/role"), directory.join("link")] {
        login(file).status(500).contains("token_dirs");
    }
    login(inside).status(200);
}
