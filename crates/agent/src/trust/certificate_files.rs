//! Finds the certificates in the files of `tls` whose expiry would break connections.
//!
//! A CA file may keep old and unrelated authorities. So only those count that have signed the agent's own certificate.
//! If there is none, the one that lasts longest counts.

use std::fs::File;
use std::io::{self, Read as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use x509_parser::parse_x509_certificate;

/// The same limit as when the files are loaded for use.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Far more than any chain has.
const CHAIN_MAX: usize = 16;

/// One section of `tls`.
#[derive(Debug, Clone, Default)]
pub struct Section {
    pub name: &'static str,
    pub cert_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub ca_path: Option<PathBuf>,
}

/// The certificates of all sections, each once.
#[derive(Debug, Clone, Default)]
pub struct CertificateFiles {
    pub(crate) certificates: Vec<FileCertificate>,
    /// The keys whose files could not be read, with the reasons.
    pub(crate) unreadable: Vec<(String, String)>,
}

#[derive(Debug, Clone)]
pub(crate) struct FileCertificate {
    /// `certificate`, `intermediate` or `authority`.
    pub role: &'static str,
    /// Has the role, the subject and the configuration key.
    pub name: String,
    pub validity: Range<i64>,
    pub der: Vec<u8>,
}

struct Parsed {
    subject: String,
    issuer: String,
    validity: Range<i64>,
    der: Vec<u8>,
}

#[must_use]
pub fn read(sections: &[Section]) -> CertificateFiles {
    let mut files = CertificateFiles::default();
    for Section { name, cert_file, ca_file, ca_path } in sections {
        let chain_key = format!("tls.{name}.cert_file");
        let ca_key = format!("tls.{name}.{}", if ca_file.is_some() { "ca_file" } else { "ca_path" });
        let mut chain = files.load(&chain_key, cert_file.as_deref());
        chain.truncate(CHAIN_MAX);
        let trusted = files.load(&ca_key, ca_file.as_deref().or(ca_path.as_deref()));
        for (at, certificate) in chain.iter().enumerate() {
            files.add(if at == 0 { "certificate" } else { "intermediate" }, &chain_key, certificate);
        }
        for authority in authorities_of(&chain, &trusted) {
            files.add("authority", &ca_key, authority);
        }
    }
    files
}

impl CertificateFiles {
    fn load(&mut self, key: &str, path: Option<&Path>) -> Vec<Parsed> {
        path.map_or_else(|| Ok(Vec::new()), certificates_at).unwrap_or_else(|error| {
            self.unreadable.push((key.to_owned(), go::reason(&error)));
            Vec::new()
        })
    }

    fn add(&mut self, role: &'static str, key: &str, Parsed { subject, validity, der, .. }: &Parsed) {
        if self.certificates.iter().all(|known| known.der != *der) {
            let name = format!("{role} '{subject}' in {key}");
            self.certificates.push(FileCertificate { role, name, validity: validity.clone(), der: der.clone() });
        }
    }
}

/// The certificates of a file, or of all files below a directory.
#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
fn certificates_at(path: &Path) -> io::Result<Vec<Parsed>> {
    let mut found = Vec::new();
    let mut failure = io::Error::other("no certificate was found");
    for file in net::tls::ca_files(path)? {
        let mut text = Vec::new();
        if let Err(error) = File::open(file).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut text)) {
            failure = error;
        }

        let certificates = net::tls::certificates(net::tls::pem_text(&text).as_bytes());
        found.extend(certificates.iter().filter_map(|der| parse(der)));
    }
    if found.is_empty() { Err(failure) } else { Ok(found) }
}

fn parse(der: &[u8]) -> Option<Parsed> {
    let (_, certificate) = parse_x509_certificate(der).ok()?;
    let validity = certificate.validity();
    Some(Parsed {
        subject: certificate.subject().to_string(),
        issuer: certificate.issuer().to_string(),
        validity: validity.not_before.timestamp()..validity.not_after.timestamp(),
        der: der.to_vec(),
    })
}

/// The trusted certificates above a chain. Of several with the same name, the one that lasts longest counts.
fn authorities_of<'a>(chain: &[Parsed], trusted: &'a [Parsed]) -> Vec<&'a Parsed> {
    let issuer_of =
        |signed: &Parsed| trusted.iter().filter(|it| it.subject == signed.issuer).max_by_key(|it| it.validity.end);
    let first = chain.iter().find_map(issuer_of).or_else(|| trusted.iter().max_by_key(|it| it.validity.end));
    let above = |below: &&'a Parsed| issuer_of(below).filter(|issuer| issuer.subject != below.subject);
    std::iter::successors(first, above).take(CHAIN_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::{Parsed, authorities_of};

    #[test]
    fn only_the_authorities_in_use_count() {
        let parsed = |(subject, issuer, end): (&str, &str, i64)| Parsed {
            subject: subject.into(),
            issuer: issuer.into(),
            validity: 0..end,
            der: Vec::new(),
        };
        let trusted = [("old", "old", 1), ("root", "root", 2), ("root", "root", 4), ("mid", "root", 3), ("x", "x", 9)];
        let trusted = trusted.map(parsed);
        let ends = |chain: &[Parsed]| Vec::from_iter(authorities_of(chain, &trusted).iter().map(|it| it.validity.end));
        assert_eq!(ends(&[("leaf", "mid", 5)].map(parsed)), [3, 4]);
        assert_eq!(ends(&[("leaf", "sub", 5), ("sub", "old", 5)].map(parsed)), [1]);
        assert_eq!(ends(&[]), [9]);
    }
}
