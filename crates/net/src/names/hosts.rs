//! The hosts file. A name has the addresses of all its lines, with or without a final dot.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// The addresses of hosts(5), by the name in lower case.
#[derive(Default)]
pub(super) struct Hosts(BTreeMap<String, Vec<IpAddr>>);

impl Hosts {
    pub(super) fn parse(file: &[u8]) -> Hosts {
        let mut hosts = Hosts::default();
        for line in String::from_utf8_lossy(file).trim_start_matches('\u{feff}').lines() {
            let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
            let Some(Ok(address)) = words.next().map(str::parse) else { continue };
            for name in words {
                hosts.0.entry(key(name)).or_default().push(address);
            }
        }
        hosts
    }

    pub(super) fn find(&self, name: &str) -> Option<&[IpAddr]> {
        self.0.get(&key(name)).map(Vec::as_slice)
    }
}

fn key(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::Hosts;

    #[test]
    fn the_hosts_file_may_have_any_case_and_line_ending() {
        let hosts = Hosts::parse("\u{feff}10.0.0.1\tDB db.corp. # old\r\nnonsense web\r\n::1 db\r\n".as_bytes());

        let counts = ["db", "DB.corp", "db.corp.", "old", "web"].map(|name| hosts.find(name).map(<[_]>::len));
        assert_eq!(counts, [Some(2), Some(1), Some(1), None, None]);
    }
}
