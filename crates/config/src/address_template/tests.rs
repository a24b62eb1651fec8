//! Templates on one machine, with the results of go-sockaddr.

use super::{Machine, expand};
use crate::host::{InterfaceAddress, InterfaceFlags};

const ETHERNET: InterfaceFlags = InterfaceFlags {
    up: true,
    broadcast: true,
    multicast: true,
    loopback: false,
    point_to_point: false,
    running: true,
};

/// The default route leads through eth0.
fn interfaces() -> Vec<InterfaceAddress> {
    let loopback = InterfaceFlags { loopback: true, broadcast: false, multicast: false, ..ETHERNET };
    let tunnel = InterfaceFlags { point_to_point: true, broadcast: false, ..ETHERNET };
    let down = InterfaceFlags { up: false, running: false, ..ETHERNET };
    let table = [
        ("lo", loopback, "127.0.0.1", 8),
        ("lo", loopback, "::1", 128),
        ("eth0", ETHERNET, "10.0.0.5", 24),
        ("eth0", ETHERNET, "fd00:10::5", 64),
        ("eth0", ETHERNET, "fe80::5", 64),
        ("eth1", ETHERNET, "192.168.50.4", 24),
        ("eth1", ETHERNET, "fe80::6", 64),
        ("docker0", ETHERNET, "172.17.0.1", 16),
        ("tunnel0", tunnel, "100.101.1.2", 32),
        ("eth9", down, "10.9.9.9", 8),
    ];
    let entry = |(interface, flags, address, prefix_length): (&str, _, &str, _)| InterfaceAddress {
        interface: interface.to_owned(),
        label: None,
        address: address.parse().expect("an address"),
        prefix_length,
        flags,
    };
    table.map(entry).to_vec()
}

fn on_machine(template: &str) -> Result<String, String> {
    expand(template, &Machine { interfaces: &interfaces(), default_interface: Some("eth0") })
}

#[track_caller]
fn check(template: &str, expected: &str) {
    assert_eq!(on_machine(template).as_deref(), Ok(expected), "{template}");
}

#[track_caller]
fn fails(template: &str, reason: &str) {
    let error = on_machine(template).expect_err(template);
    assert!(error.contains(reason), "{template}: {reason:?} is not in {error:?}");
}

#[test]
fn addresses_by_one_word() {
    check("10.1.1.1", "10.1.1.1");
    check("{{ GetPrivateIP }}", "10.0.0.5");
    check("{{GetPublicIP}}", "");
    check("{{ GetPrivateIPs }}", "10.9.9.9 172.17.0.1 10.0.0.5 192.168.50.4 100.101.1.2 fd00:10::5");
    check("127.0.0.1 {{ GetInterfaceIP \"eth1\" }}", "127.0.0.1 192.168.50.4");
    check("{{- GetInterfaceIP `eth1` -}}", "192.168.50.4");
    check("{{ GetInterfaceIP \"^eth[1-8]$\" }}", "192.168.50.4");
    // The larger network comes first, even on an interface that is down.
    check("{{ GetInterfaceIP \"^eth[1-9]$\" }}", "10.9.9.9");
    check("{{ GetInterfaceIP \"nope\" }}", "");
    check("{{ GetInterfaceIPs \"eth1\" }}", "192.168.50.4 fe80::6");
}

#[test]
fn without_a_default_route_the_largest_private_network_is_taken() {
    let interfaces = interfaces();
    let machine = Machine { interfaces: &interfaces, default_interface: None };
    assert_eq!(expand("{{ GetPrivateIP }}", &machine).as_deref(), Ok("172.17.0.1"));
    assert!(expand("{{ GetDefaultInterfaces }}", &machine).is_err());
}

#[test]
fn lists_are_filtered_by_every_selector() {
    let first = |filter: &str, expected: &str| {
        check(&format!("{{{{ GetAllInterfaces | {filter} | attr \"address\" }}}}"), expected);
    };
    first("include \"network\" \"192.168.0.0/16\"", "192.168.50.4");
    first("exclude \"name\" \"lo|eth0|docker\"", "192.168.50.4");
    first("include \"address\" \"^172\"", "172.17.0.1");
    first("include \"rfc\" \"6598\"", "100.101.1.2");
    first("include \"rfc\" \"1918|6598\" | sort \"-size\"", "100.101.1.2");
    first("include \"size\" \"16\"", "172.17.0.1");
    first("include \"type\" \"ipv6\" | exclude \"flags\" \"loopback\"", "fd00:10::5");
    first("include \"flags\" \"point-to-point\"", "100.101.1.2");
    first("include \"flags\" \"link-local unicast\" | offset 1", "fe80::6");
    first("exclude \"flag\" \"up\"", "10.9.9.9");
    first("include \"network\" \"10.0.0.0/16\"", "10.0.0.5");
    first("include \"name\" \"nope\"", "");
}

#[test]
fn lists_are_sorted_and_cut() {
    let v4 = "GetPrivateInterfaces | include \"type\" \"ipv4\"";
    let join =
        |rest: &str, expected: &str| check(&format!("{{{{ {v4} | {rest} | join \"address\" \" \" }}}}"), expected);
    join("sort \"default\"", "10.0.0.5 172.17.0.1 192.168.50.4 100.101.1.2");
    join("sort \"-address\" | limit 2", "192.168.50.4 172.17.0.1");
    join("sort \"size,-address\" | offset 1 | limit 2", "192.168.50.4 10.0.0.5");
    join("sort \"+name\" | offset -1", "100.101.1.2");
    check(
        "{{ GetAllInterfaces | sort \"name\" | unique \"name\" | join \"name\" \",\" }}",
        "docker0,eth0,eth1,eth9,lo,tunnel0",
    );
}

#[test]
fn every_attribute_is_known() {
    for (name, expected) in [
        ("name", "eth0"),
        ("flags", "up|broadcast|multicast|running"),
        ("address", "10.0.0.5"),
        ("string", "10.0.0.5/24"),
        ("network", "10.0.0.0"),
        ("netmask", "255.255.255.0"),
        ("mask_bits", "24"),
        ("first_usable", "10.0.0.1"),
        ("last_usable", "10.0.0.254"),
        ("broadcast", "10.0.0.255"),
        ("size", "256"),
        ("octets", "10 0 0 5"),
        ("hex", "0a000005"),
        ("binary", "00001010000000000000000000000101"),
        ("uint32", "167772165"),
        ("port", "0"),
        ("type", "IPv4"),
    ] {
        check(&format!("{{{{ GetPrivateInterfaces | attr {name:?} }}}}"), expected);
    }
    fails("{{ GetPrivateInterfaces | attr \"zork\" }}", "unsupported attribute name \"zork\"");
}

#[test]
fn math_computes_addresses() {
    let moved = |list: &str, operation: &str, expected: &str| {
        check(&format!("{{{{ {list} | math {operation} | attr \"string\" }}}}"), expected);
    };
    let v4 = "GetPrivateInterfaces";
    moved(v4, "\"address\" \"+2\"", "10.0.0.7/24");
    moved(v4, "\"address\" \"-6\"", "9.255.255.255/24");
    moved(v4, "\"network\" \"+9\"", "10.0.0.9/24");
    moved(v4, "\"network\" \"-1\"", "10.0.0.255/24");
    moved(v4, "\"mask\" \"16\"", "10.0.0.0/16");
    let v6 = "GetPrivateInterfaces | include \"type\" \"ipv6\"";
    moved(v6, "\"network\" \"-1\"", "fd00:10::ffff:ffff:ffff:ffff/64");
    fails("{{ GetPrivateInterfaces | math \"address\" \"2\" }}", "sign (+/-) is required");
}

#[test]
fn the_syntax_matches_go() {
    check(
        "{{ with $a := GetAllInterfaces | include \"name\" \"eth1\" }}{{ attr \"address\" $a }}{{ end }}",
        "192.168.50.4",
    );
    check(
        "{{ range GetPrivateInterfaces | include \"name\" \"eth0\" }}{{ attr \"address\" . }} {{ end }}",
        "10.0.0.5 fd00:10::5 ",
    );
    check(
        "{{ range $i, $a := GetPrivateInterfaces }}{{ if $i }},{{ end }}{{ $a.Name }}{{ end }}",
        "eth0,eth0,docker0,eth1,tunnel0",
    );
    check(
        "{{ range $ }}{{ if eq .Name \"eth1\" }}{{ .Attr \"address\" }}{{ break }}{{ end }}{{ end }}",
        "192.168.50.4",
    );
    check("{{ if GetPublicIP }}public{{ else if GetPrivateIP }}private{{ else }}none{{ end }}", "private");
    check("{{ with GetPublicIP }}{{ . }}{{ else }}10.2.2.2{{ end }}", "10.2.2.2");
    check("{{ or GetPublicIP GetPrivateIP }}", "10.0.0.5");
    check("{{ and GetPrivateIP (not GetPublicIP) }}", "true");
    check("{{ (index GetAllInterfaces 5).Name }} {{ len GetDefaultInterfaces }}", "eth1 3");
    check("{{ $n := \"eth1\" }}{{ GetInterfaceIP $n }}{{/* a comment */}}", "192.168.50.4");
    check("{{ printf \"%s:%05d|%-4v|%q\" GetPrivateIP 42 true \"x\" }}", "10.0.0.5:00042|true|\"x\"");
    check("{{ define \"ip\" }}{{ attr \"address\" . }}{{ end }}{{ template \"ip\" GetPrivateInterfaces }}", "10.0.0.5");
    check("{{ slice (GetPrivateIP) 0 2 }} {{ lt 1 2 }} {{ 0x10 }} {{ 'a' }} {{ 1.5 }}", "10 true 16 97 1.5");
    check("a  {{- \" b \" -}}  c", "a b c");
    check("{{ range 3 }}{{ . }}{{ end }}{{ \"<&>\" | html }}", "012&lt;&amp;&gt;");
}

#[test]
fn mistakes_are_named() {
    fails("{{ GetFoo }}", "template: sockaddr.Parse:1: function \"GetFoo\" not defined");
    fails("\n{{ $x }}", "template: sockaddr.Parse:2: undefined variable \"$x\"");
    fails("{{ GetPrivateIP", "unclosed action");
    fails("{{ if GetPrivateIP }}", "unexpected EOF");
    fails("{{ end }}", "unexpected {{end}}");
    fails("{{ break }}", "outside {{range}}");
    fails("{{ }}", "missing value for command");
    fails("{{ nil }}", "nil is not a command");
    fails("{{ GetInterfaceIP \"(\" }}", "Unable to compile name regexp");
    fails("{{ GetInterfaceIP }}", "wrong number of args");
    fails("{{ GetPrivateInterfaces | include \"flags\" \"zork\" }}", "Unknown interface flag");
    fails("{{ \"x\" | attr \"address\" }}", "unable to obtain attribute address from type string");
    fails("{{ GetPrivateInterfaces | offset 99 }}", "unable to seek past the end");
}

#[test]
fn every_template_ends() {
    fails("{{ define \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}", "levels deep");
    fails("{{ range 99999999 }}{{ range 99999999 }}{{ end }}x{{ end }}", "more than");
    fails(&format!("{{{{ {}1 }}}}", "(".repeat(5000)), "nested deeper");
    let doubled = "{{ $x = print $x $x }}".repeat(60);
    fails(&format!("{{{{ $x := \"ab\" }}}}{doubled}"), "more than");
}

proptest::proptest! {
    #![proptest_config(proptest::prelude::ProptestConfig::with_cases(512))]

    #[test]
    fn arbitrary_text_does_not_panic(parts in proptest::collection::vec(proptest::sample::select(vec![
        "{{", "}}", "{{-", "-}}", " ", "GetAllInterfaces", "GetPrivateIP", "|", "include", "\"type\"", "\"ipv4\"", "sort",
        "\"size\"", "attr", "\"address\"", "range", "if", "else", "end", "with", "define", "template", "\"x\"", "$x", ":=",
        "=", ",", ".", ".Name", "(", ")", "1", "-1", "`", "'", "/*", "*/", "é", "and", "printf", "\"%d\"", "break", "nil",
    ]), 0..24)) {
        let _ = on_machine(&parts.concat());
    }
}
