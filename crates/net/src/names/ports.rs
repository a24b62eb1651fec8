//! The names of ports, from services(5). As in Go, the file is read once, when the first name is needed.

use std::collections::BTreeMap;

use platform::host::network;
use tokio::sync::OnceCell;

use super::files;

/// Go knows these without the file.
const BUILT_IN: &str = "domain 53/udp\ndomain 53/tcp\nftp 21/tcp\nftps 990/tcp\ngopher 70/tcp\nhttp 80/tcp\n\
    https 443/tcp\nimap2 143/tcp\nimap3 220/tcp\nimaps 993/tcp\npop3 110/tcp\npop3s 995/tcp\nsmtp 25/tcp\n\
    submissions 465/tcp\nssh 22/tcp\ntelnet 23/tcp\n";

/// `protocol` is `tcp` or `udp`.
pub(crate) async fn port(protocol: &str, name: &str) -> Option<u16> {
    static PORTS: OnceCell<Ports> = OnceCell::const_new();

    let read = || files::content(network::services()).map(|file| Ports::parse(&file));
    let ports = PORTS.get_or_try_init(async || files::in_time(read).await.flatten().ok_or(()));
    match ports.await {
        Ok(ports) => ports.find(protocol, name),
        // The next lookup tries the file again.
        Err(()) => Ports::parse(b"").find(protocol, name),
    }
}

struct Ports(BTreeMap<String, u16>);

impl Ports {
    fn parse(file: &[u8]) -> Ports {
        let file = String::from_utf8_lossy(file);
        let mut ports = BTreeMap::new();

        for line in BUILT_IN.lines().chain(file.trim_start_matches('\u{feff}').lines()) {
            let words: Vec<_> = line.split('#').next().unwrap_or_default().split_whitespace().collect();
            let [name, port, aliases @ ..] = &words[..] else { continue };
            let Some((number, protocol)) = port.split_once('/') else { continue };
            let Ok(number) = number.parse() else { continue };

            ports.extend(aliases.iter().chain([name]).map(|name| (key(protocol, name), number)));
        }
        Ports(ports)
    }

    fn find(&self, protocol: &str, name: &str) -> Option<u16> {
        self.0.get(&key(protocol, name)).copied()
    }
}

fn key(protocol: &str, name: &str) -> String {
    format!("{protocol}/{name}").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::Ports;

    #[test]
    fn the_file_may_have_any_case_and_line_ending() {
        let ports = Ports::parse("\u{feff}Shop\t81/TCP store # old\r\nlarge 70000/tcp\r\nlog 82/udp\r\n".as_bytes());

        let found = ["shop", "STORE", "old", "large", "log", "https"].map(|name| ports.find("tcp", name));
        assert_eq!(found, [Some(81), Some(81), None, None, None, Some(443)]);
        assert_eq!(ports.find("udp", "log"), Some(82));
    }
}
