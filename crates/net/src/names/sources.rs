//! The sources of host names, in the order of nsswitch.conf(5).
//!
//! Like Go, this ignores conditions such as `[NOTFOUND=return]`: the first source that has the name wins.

/// A place to look for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Hosts,
    Dns,
    /// The system's resolver. It stands for all other sources, such as mDNS and LDAP.
    System,
}

/// Has [`Source::System`], and no source twice.
#[derive(Debug, Clone)]
pub(super) struct Sources(Vec<Source>);

/// Where only the system knows the order, as on macOS and Windows.
impl Default for Sources {
    fn default() -> Self {
        Sources(vec![Source::System, Source::Hosts, Source::Dns])
    }
}

impl Sources {
    pub(super) fn parse(file: &[u8]) -> Sources {
        let text = String::from_utf8_lossy(file);
        let mut listed: Vec<Source> = text.lines().filter_map(hosts_line).flat_map(sources_in).collect();
        if listed.is_empty() {
            listed = vec![Source::Hosts, Source::Dns];
        }

        // Go asks DNS in place of a source that it does not know.
        if listed.contains(&Source::System) {
            listed.push(Source::Dns);
        }
        // The C library has further ways to find a name, such as the variable `LOCALDOMAIN`.
        listed.push(Source::System);

        let mut sources = Vec::new();
        for source in listed {
            if !sources.contains(&source) {
                sources.push(source);
            }
        }
        Sources(sources)
    }

    /// The sources before and after the system's resolver.
    pub(super) fn around_system(&self) -> (&[Source], &[Source]) {
        let mut parts = self.0.split(|source| *source == Source::System);
        (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
    }
}

/// What follows `hosts:`.
fn hosts_line(line: &str) -> Option<&str> {
    let (database, sources) = line.split('#').next()?.split_once(':')?;
    (database.trim() == "hosts").then_some(sources)
}

fn sources_in(line: &str) -> impl Iterator<Item = Source> {
    let outside_brackets = line.split(['[', ']']).step_by(2);
    outside_brackets.flat_map(str::split_whitespace).map(|word| match word {
        "files" => Source::Hosts,
        "dns" => Source::Dns,
        _ => Source::System,
    })
}

#[cfg(test)]
mod tests {
    use super::Source::{self, Dns, Hosts, System};
    use super::Sources;

    #[track_caller]
    fn check(file: &str, expected: &[Source]) {
        assert_eq!(Sources::parse(file.as_bytes()).0, expected);
    }

    #[test]
    fn the_system_is_asked_in_place_of_other_sources_or_last() {
        check("", &[Hosts, Dns, System]);
        check("passwd: ldap\n#hosts: ldap\nhosts:\tdns files # ldap\n", &[Dns, Hosts, System]);
        check("hosts: files", &[Hosts, System]);
        check("hosts: dns [ !UNAVAIL = return ] files", &[Dns, Hosts, System]);
        check("hosts: files mdns4_minimal [NOTFOUND=return] dns myhostname", &[Hosts, System, Dns]);
        check("hosts: files resolve", &[Hosts, System, Dns]);
    }
}
