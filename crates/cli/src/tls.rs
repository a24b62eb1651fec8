//! `tls`: creates a certificate authority for a cluster, and certificates that it signs. Works without an agent.
//!
//! Invariants: no file is overwritten; only their owner can read keys; a certificate is written only after it was
//! verified for its name against its authority.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use go::flags::{Flag, Kind};
use go::{quote, reason};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType, SerialNumber, date_time_ymd,
};
use wire::time::GoTime;

use crate::file::{PRIVATE, PUBLIC, replace};
use crate::{Command, Exit, Invocation};

pub(super) const COMMANDS: &[Command] = &[
    Command {
        shape: "<subcommand> <subcommand> [options]",
        ..Command::group(
            "tls",
            "Makes the files that TLS needs",
            "Makes what agents need to speak TLS with each other.\n\n    $ {name} tls ca create\n    $ {name} tls cert \
             create -server\n    $ {name} tls cert create -client",
        )
    },
    Command::group_of_options("tls ca", "Makes a certificate authority", "Makes certificate authorities."),
    CREATE_AUTHORITY,
    Command::group_of_options(
        "tls cert",
        "Makes certificates for agents and clients",
        "Makes certificates for agents and clients.",
    ),
    CREATE_CERTIFICATE,
];

const CREATE_AUTHORITY: Command = Command {
    path: "tls ca create",
    synopsis: "Writes the certificate and key of a new authority",
    shape: "[options]",
    about: "Makes an authority: its certificate, which all agents are given, and its key, which is to be kept\nsafe.\n\n    \
            $ {name} tls ca create\n    ==> Saved consul-agent-ca.pem\n    ==> Saved consul-agent-ca-key.pem",
    flags: &[&[
        Flag::new("days", Kind::Int, "How many days the authority is valid.").or("1825"),
        Flag::new("domain", Kind::Text, "The DNS domain of the cluster; the files are named after it.").or("consul"),
        Flag::new("common-name", Kind::Text, "Common name of the authority; otherwise one with its serial number."),
        Flag::new("cluster-id", Kind::Text, "ID of the cluster, to be named by the authority's URI."),
        Flag::new(
            "name-constraint",
            Kind::Bool,
            "Let the authority sign for localhost, the -domain and the -additional-name-constraint only.",
        ),
        Flag::new(
            "additional-name-constraint",
            Kind::List,
            "A further domain that it may sign for. May be given several times.",
        ),
    ]],
    run: Some(create_authority),
};

const CREATE_CERTIFICATE: Command = Command {
    path: "tls cert create",
    synopsis: "Writes a signed certificate and its key",
    shape: "[options]",
    about: "Makes a certificate and its key: for a server, for a client agent, or for the command line.\n\n    $ {name} tls \
            cert create -server\n    ==> Using consul-agent-ca.pem and consul-agent-ca-key.pem\n    ==> Saved \
            dc1-server-consul-0.pem\n    ==> Saved dc1-server-consul-0-key.pem",
    flags: &[&[
        Flag::new("ca", Kind::Text, "File of the authority's certificate.").or("#DOMAIN#-agent-ca.pem"),
        Flag::new("key", Kind::Text, "File of the authority's key.").or("#DOMAIN#-agent-ca-key.pem"),
        Flag::new("server", Kind::Bool, "Make a certificate for a server."),
        Flag::new("client", Kind::Bool, "Make a certificate for a client agent."),
        Flag::new("cli", Kind::Bool, "Make a certificate for the command line."),
        Flag::new("node", Kind::Text, "With -server, the node that it is for: its name is certified too."),
        Flag::new("days", Kind::Int, "How many days the certificate is valid.").or("365"),
        Flag::new("dc", Kind::Text, "The datacenter.").or("dc1"),
        Flag::new("domain", Kind::Text, "The DNS domain of the cluster.").or("consul"),
        Flag::new("additional-dnsname", Kind::List, "A further DNS name. May be given several times."),
        Flag::new("additional-ipaddress", Kind::List, "A further IP address. May be given several times."),
    ]],
    run: Some(create_certificate),
};

/// Certificates cannot expire after the year 9999, and nothing needs one for a thousand years.
const DAYS_MAX: u64 = 365_000;
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The highest number in the file names of certificates.
const FILES_MAX: u32 = 10_000;

/// A certificate and its key, both in PEM.
struct Pair {
    certificate: String,
    key: String,
}

/// What authorities and certificates have in common: a random serial number, and a validity that starts now.
fn valid_for(days: i64) -> Result<(CertificateParams, u128), String> {
    let days = u64::try_from(days).ok().filter(|days| (1..=DAYS_MAX).contains(days));
    let days = days.ok_or(format!("-days must be between 1 and {DAYS_MAX}"))?;
    let since_1970 = std::time::UNIX_EPOCH.elapsed().map_err(|error| error.to_string())?;
    let serial: u128 = rand::random();
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(1970, 1, 1) + Duration::from_secs(since_1970.as_secs());
    params.not_after = params.not_before + DAY * u32::try_from(days).unwrap_or(u32::MAX);
    params.serial_number = Some(SerialNumber::from_slice(&serial.to_be_bytes()));
    params.distinguished_name = DistinguishedName::new();
    Ok((params, serial))
}

fn dns(name: &str) -> Result<SanType, String> {
    Ia5String::try_from(name).map(SanType::DnsName).map_err(|_| format!("{} is no DNS name", quote(name)))
}

struct Authority<'a> {
    days: i64,
    /// If it is empty, the name contains the serial number.
    common_name: &'a str,
    /// `host` of a `spiffe://` URI.
    uri_host: Option<String>,
    /// Domains that it may sign for; empty for all.
    permitted: Vec<String>,
}

impl Authority<'_> {
    fn make(self) -> Result<Pair, String> {
        let (mut params, serial) = valid_for(self.days)?;
        let name =
            if self.common_name.is_empty() { format!("Consul Agent CA {serial}") } else { self.common_name.into() };
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages =
            vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.use_authority_key_identifier_extension = true;
        if let Some(host) = self.uri_host {
            let uri = format!("spiffe://{}", host.to_lowercase());
            let uri = Ia5String::try_from(uri).map_err(|_| format!("{} is no cluster ID", quote(&host)))?;
            params.subject_alt_names.push(SanType::URI(uri));
        }
        if !self.permitted.is_empty() {
            let permitted_subtrees = self.permitted.into_iter().map(GeneralSubtree::DnsName).collect();
            params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        }
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let certificate = params.self_signed(&key).map_err(|error| error.to_string())?;
        Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
    }
}

struct Certificate {
    days: i64,
    name: String,
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
    purposes: Vec<ExtendedKeyUsagePurpose>,
}

impl Certificate {
    fn make(self, authority: &Pair) -> Result<Pair, String> {
        let (mut params, _) = valid_for(self.days)?;
        params.distinguished_name.push(DnType::CommonName, self.name.as_str());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = self.purposes;
        params.use_authority_key_identifier_extension = true;
        params.subject_alt_names = self.dns_names.iter().map(|name| dns(name)).collect::<Result<_, _>>()?;
        params.subject_alt_names.extend(self.addresses.into_iter().map(SanType::IpAddress));

        let signer = KeyPair::from_pem(&authority.key).map_err(|error| format!("failed to parse CA key: {error}"))?;
        let issuer = Issuer::from_ca_cert_pem(&authority.certificate, signer);
        let issuer = issuer.map_err(|error| format!("failed to parse CA: {error}"))?;
        let key = KeyPair::generate().map_err(|error| error.to_string())?;
        let certificate = params.signed_by(&key, &issuer).map_err(|error| error.to_string())?.pem();
        net::tls::verify(&authority.certificate, &certificate, &self.name)?;
        Ok(Pair { certificate, key: key.serialize_pem() })
    }
}

fn save(invocation: &mut Invocation<'_>, pair: &Pair, certificate: &str, key: &str) -> Exit {
    for (name, text, mode) in [(certificate, &pair.certificate, PUBLIC), (key, &pair.key, PRIVATE)] {
        replace(Path::new(name), text.as_bytes(), mode)?;
        invocation.io.say(format_args!("==> Saved {name}"));
    }
    Ok(0)
}

fn create_authority(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    let domain = parsed.text("domain").to_owned();
    let (certificate, key) = (format!("{domain}-agent-ca.pem"), format!("{domain}-agent-ca-key.pem"));
    if let Some(present) = [&certificate, &key].into_iter().find(|name| Path::new(name).exists()) {
        return Err(format!("{present} already exists.").into());
    }
    let cluster = parsed.text("cluster-id");
    let mut permitted = Vec::new();
    if parsed.bool("name-constraint") {
        permitted = parsed.list("additional-name-constraint");
        permitted.extend([domain.clone(), "localhost".to_owned()]);
    }
    let authority = Authority {
        days: parsed.int("days"),
        common_name: parsed.text("common-name"),
        uri_host: (!cluster.is_empty()).then(|| format!("{cluster}.{domain}")),
        permitted,
    };
    let pair = authority.make()?;
    save(invocation, &pair, &certificate, &key)
}

fn create_certificate(invocation: &mut Invocation<'_>) -> Exit {
    let parsed = &invocation.parsed;
    let (domain, datacenter) = (parsed.text("domain"), parsed.text("dc"));
    for (flag, what) in [("ca", "ca"), ("key", "key")] {
        if parsed.text(flag).is_empty() {
            return Err(format!("Please provide the {what}").into());
        }
    }
    let kinds: Vec<&str> = ["server", "client", "cli"].into_iter().filter(|kind| parsed.bool(kind)).collect();
    let [kind] = kinds.as_slice() else { return Err("Please provide either -server, -client, or -cli".into()) };
    let (is_server, is_agent) = (*kind == "server", *kind != "cli");
    if !parsed.text("node").is_empty() && !is_server {
        return Err("-node requires -server".into());
    }

    let name = format!("{kind}.{datacenter}.{domain}");
    let mut wanted = Certificate {
        days: parsed.int("days"),
        dns_names: vec![name.clone(), "localhost".to_owned()],
        addresses: Vec::new(),
        purposes: Vec::new(),
        name,
    };
    if is_agent {
        let given =
            |flag: &str| parsed.list(flag).into_iter().map(|text| text.trim().to_owned()).filter(|it| !it.is_empty());
        wanted.dns_names.splice(0..0, given("additional-dnsname"));
        if !parsed.text("node").is_empty() {
            wanted.dns_names.insert(0, format!("{}.server.{datacenter}.{domain}", parsed.text("node")));
        }
        for address in given("additional-ipaddress").chain(["127.0.0.1".to_owned()]) {
            let read = address.parse().map_err(|_| format!("{} is no IP address", quote(&address)))?;
            wanted.addresses.push(read);
        }
        wanted.purposes = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    }

    let mut names = (0..=FILES_MAX).map(|number| {
        let stem = format!("{datacenter}-{kind}-{domain}-{number}");
        (format!("{stem}.pem"), format!("{stem}-key.pem"))
    });
    let (certificate, key) = names
        .find(|(certificate, key)| !Path::new(certificate).exists() && !Path::new(key).exists())
        .ok_or("Could not find a filename that doesn't already exist")?;

    let read = |flag: &str, what: &str| {
        let path = parsed.text(flag).replacen("#DOMAIN#", domain, 1);
        let text =
            std::fs::read(&path).map_err(|error| format!("Error reading {what}: open {path}: {}", reason(&error)))?;
        Ok::<_, String>((path, net::tls::pem_text(&text)))
    };
    let ((authority_path, authority), (key_path, authority_key)) = (read("ca", "CA")?, read("key", "CA key")?);
    if is_server {
        invocation.io.say(
            "==> WARNING: With this certificate one can become a server and see the whole state, its keys\n    and tokens \
             included. Keep it on the server that it is for, as safe as the authority's key.",
        );
    }
    invocation.io.say(format_args!("==> Using {authority_path} and {key_path}"));
    let pair = wanted.make(&Pair { certificate: authority.clone(), key: authority_key })?;
    let expiry = describe_expiry(&pair.certificate, &authority)?;
    save(invocation, &pair, &certificate, &key)?;
    invocation.io.say(format_args!("==> {expiry}. Replace it before then; nothing renews it."));
    Ok(0)
}

/// A certificate is useless once its authority has expired.
fn describe_expiry(certificate: &str, authority: &str) -> Result<String, String> {
    let end = |pem| ca::Certificate::from_pem(pem).map(|read| read.not_after).map_err(|error| error.to_string());
    let date = |seconds| GoTime::from_unix(seconds, 0);

    let own_end = end(certificate)?;
    Ok(match end(authority) {
        Ok(earlier) if earlier < own_end => format!("The certificate expires with its authority, at {}", date(earlier)),
        _ => format!("The certificate expires at {}", date(own_end)),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose;

    use super::{Authority, Certificate, GoTime, Pair, describe_expiry};
    use crate::stand_in::run_in;

    fn authority(permitted: &[&str]) -> Pair {
        let permitted = permitted.iter().map(|name| (*name).to_owned()).collect();
        Authority { days: 10, common_name: "", uri_host: Some("X.consul".to_owned()), permitted }.make().unwrap()
    }

    fn certificate(name: &str) -> Certificate {
        Certificate {
            days: 1,
            name: name.to_owned(),
            dns_names: vec![name.to_owned(), "localhost".to_owned()],
            addresses: vec![[127, 0, 0, 1].into()],
            purposes: vec![ExtendedKeyUsagePurpose::ServerAuth],
        }
    }

    #[test]
    fn a_certificate_is_good_for_its_names_under_its_authority_alone() {
        let (ours, other) = (authority(&[]), authority(&[]));
        let made = certificate("server.dc1.consul").make(&ours).unwrap();
        assert!(made.key.starts_with("-----BEGIN PRIVATE KEY-----"));
        for name in ["server.dc1.consul", "localhost", "127.0.0.1"] {
            assert_eq!(net::tls::verify(&ours.certificate, &made.certificate, name), Ok(()), "{name}");
        }
        let wrong_name = net::tls::verify(&ours.certificate, &made.certificate, "client.dc1.consul").unwrap_err();
        assert!(wrong_name.starts_with("x509: certificate is valid for "), "{wrong_name}");
        let unknown = "x509: certificate signed by unknown authority";
        assert_eq!(net::tls::verify(&other.certificate, &made.certificate, "localhost").unwrap_err(), unknown);
    }

    #[test]
    fn unusable_certificates_are_not_created() {
        let narrow = authority(&["consul", "localhost"]);
        assert!(certificate("server.dc1.consul").make(&narrow).is_ok());
        assert!(certificate("server.dc1.other").make(&narrow).is_err());
        let mixed = Pair { certificate: authority(&[]).certificate, key: narrow.key };
        assert!(certificate("server.dc1.consul").make(&mixed).is_err(), "the key is another authority's");
        assert!(Certificate { days: 0, ..certificate("a") }.make(&authority(&[])).is_err());
    }

    #[test]
    fn the_earlier_expiry_is_named() {
        let authority = authority(&[]);
        let end = |pair: &Pair| GoTime::from_unix(ca::Certificate::from_pem(&pair.certificate).unwrap().not_after, 0);
        let [short, long] = [9, 11].map(|days| Certificate { days, ..certificate("a") }.make(&authority).unwrap());
        let describe = |pair: &Pair| describe_expiry(&pair.certificate, &authority.certificate).unwrap();

        assert_eq!(describe(&short), format!("The certificate expires at {}", end(&short)));
        assert_eq!(describe(&long), format!("The certificate expires with its authority, at {}", end(&authority)));
    }

    #[test]
    fn flags_that_make_no_sense_are_refused() {
        for (line, err) in [
            ("-server -client", "Please provide either -server, -client, or -cli\n"),
            ("-cli -node=n", "-node requires -server\n"),
            ("-cli -ca=", "Please provide the ca\n"),
            ("-cli -ca=/nowhere", "Error reading CA: open /nowhere: no such file or directory\n"),
            ("-client -additional-ipaddress=x", "\"x\" is no IP address\n"),
        ] {
            let words: Vec<&str> = "tls cert create".split(' ').chain(line.split(' ')).collect();
            let outcome = run_in([].into(), &words, b"");
            assert_eq!((outcome.code, outcome.err.as_str()), (1, err), "{line}");
        }
        let unknown = run_in([].into(), &["tls", "ca", "create", "-zork"], b"");
        assert!(unknown.err.ends_with("\nFailed to parse args: flag provided but not defined: -zork\n"));
    }
}
