//! Certificates and servers from the `openssl` program. It makes old and odd ones that Rust's libraries refuse to make.

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use conformance::leash::Leash;
use conformance::{free_port, unique};

/// The files of one test.
pub(super) struct OpenSsl(tempfile::TempDir);

/// What to ask for.
#[derive(Clone, Copy)]
pub(super) struct Order<'a> {
    /// `None` for a self-signed certificate.
    pub issuer: Option<&'a Certificate>,
    /// Lines of OpenSSL's configuration. Without any, the certificate has version 1.
    pub extensions: &'a str,
    /// A curve such as `P-256`, or an argument of `-newkey`.
    pub key: &'a str,
    /// More arguments for signing.
    pub options: &'a str,
}

pub(super) struct Certificate {
    name: String,
    /// The issuer, unless it is self-signed.
    intermediate: Option<String>,
    is_self_signed: bool,
}

impl OpenSsl {
    /// `None` without OpenSSL 3.
    pub(super) fn find() -> Option<OpenSsl> {
        let version = Command::new("openssl").arg("version").output().ok()?;
        version.stdout.starts_with(b"OpenSSL 3").then(|| OpenSsl(tempfile::tempdir().expect("there is room")))
    }

    pub(super) fn make(&self, Order { issuer, extensions, key, options }: Order<'_>) -> Certificate {
        let name = unique("made");
        let curve = if key.starts_with("P-") { "ec -pkeyopt ec_paramgen_curve:" } else { "" };
        let request =
            format!("req -config /dev/null -newkey {curve}{key} -noenc -keyout {name}.key -subj /O=corp/CN={name}");

        if extensions.is_empty() {
            // Since OpenSSL 3.2, version 1 needs a flag of its own.
            let flag = if self.run("req -help").contains("-x509v1") { "-x509v1" } else { "-x509" };
            self.run(&format!("{request} {flag} -out {name}.pem"));
        } else {
            let signer = match issuer {
                Some(Certificate { name, .. }) => format!("-CA {name}.pem -CAkey {name}.key"),
                None => format!("-signkey {name}.key"),
            };
            fs::write(self.file(&name, "cnf"), extensions).expect("there is room");
            self.run(&format!("{request} -out {name}.csr"));
            self.run(&format!("x509 -req -in {name}.csr -extfile {name}.cnf {signer} {options} -out {name}.pem"));
        }

        let intermediate = issuer.filter(|issuer| !issuer.is_self_signed).map(|issuer| issuer.name.clone());
        Certificate { name, intermediate, is_self_signed: issuer.is_none() }
    }

    /// Also adds the certificate to [`OpenSsl::ca_file`].
    pub(super) fn trusted(&self, order: Order<'_>) -> Certificate {
        let made = self.make(order);
        let pem = fs::read(self.file(&made.name, "pem")).expect("it was written");

        let file = fs::File::options().create(true).append(true).open(self.ca_file());
        file.and_then(|mut file| file.write_all(&pem)).expect("there is room");
        made
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.file("trusted", "pem")
    }

    /// Starts a web server with these arguments of `s_server`, and returns its port.
    pub(super) fn serve(&self, shown: &Certificate, options: &str) -> (Leash, u16) {
        let launch = || {
            let port = free_port();
            let mut command = Command::new("openssl");
            command.args([
                "s_server",
                "-www",
                "-cipher",
                "DEFAULT:@SECLEVEL=0",
                "-accept",
                &format!("127.0.0.1:{port}"),
            ]);
            command.arg("-cert").arg(self.file(&shown.name, "pem")).arg("-key").arg(self.file(&shown.name, "key"));
            command.args(["-no-CAfile", "-no-CApath", "-no-CAstore"]).args(options.split_whitespace());
            if let Some(intermediate) = &shown.intermediate {
                command.arg("-cert_chain").arg(self.file(intermediate, "pem"));
            }

            (Leash::spawn(&self.file(&unique("server"), "log"), &[], &command), port)
        };
        Leash::start(launch, |port| TcpStream::connect(("127.0.0.1", *port)).is_ok())
    }

    fn file(&self, name: &str, extension: &str) -> PathBuf {
        self.0.path().join(name).with_extension(extension)
    }

    fn run(&self, arguments: &str) -> String {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output();
        let output = output.expect("openssl starts");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();

        assert!(output.status.success(), "openssl {arguments}: {text}");
        text
    }
}
