//! Address templates, in the settings that accept them.

use super::{accepted, refused};

#[test]
fn templates_stand_for_addresses() {
    let loaded = accepted(
        r#"bind_addr = "{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/16\" | attr \"address\" }}"
           client_addr = "127.0.0.1 {{ GetPrivateInterfaces | include \"type\" \"ipv4\" | join \"address\" \" \" }}"
           retry_join = ["{{ GetInterfaceIP `eth0` }}:8301"]"#,
    );
    let addresses = loaded.runtime.addresses;
    assert_eq!(addresses.bind.to_string(), "10.0.0.5");
    assert_eq!(addresses.client.iter().map(ToString::to_string).collect::<Vec<_>>(), ["127.0.0.1", "10.0.0.5"]);
    assert_eq!(loaded.runtime.joining.lan.addresses, ["10.0.0.5:8301"]);
}

#[test]
fn templates_with_no_or_several_results_are_reported() {
    refused("bind_addr = \"{{ GetPublicIP }}\"", &["bind_addr cannot be empty"]);
    refused("bind_addr = \"{{ GetPrivateIPs }} {{ GetPrivateIP }}\"", &["bind_addr cannot contain multiple addresses"]);
    refused("bind_addr = \"{{ GetPrivatIP }}\"", &["bind_addr", "function \"GetPrivatIP\" not defined"]);
}
