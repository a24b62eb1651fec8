//! Backups in a real S3 server: SeaweedFS.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conformance::{Agent, Missing, free_port, json, skipped};
use nix::sys::signal::Signal;

use super::{PATIENCE, assert_restores, await_new_backup, every_second, last_error, write_megabytes};
use crate::harness::{Home, Process, SeededRng, wait_within};
use crate::single::commands::run;
use crate::wrong_clock::WrongClock;

const PARTS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// It keeps its data and its ports when it is started again.
struct Seaweed {
    program: PathBuf,
    home: Home,
    /// The HTTP and the gRPC port of each of [`PARTS`].
    ports: [(u16, u16); 4],
}

impl Seaweed {
    fn find() -> Option<Self> {
        // `cargo xtask test` installs it here.
        let installed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/seaweedfs/bin/weed");
        let runs = |program: &PathBuf| Command::new(program).arg("version").output().is_ok();
        let program = [installed, "weed".into()].into_iter().find(runs)?;
        Some(Seaweed { program, home: Home::bare(), ports: PARTS.map(|_| (free_port(), free_port())) })
    }

    fn start(&self) -> Process {
        let keys = json!([{"accessKey": "key", "secretKey": "secret"}]);
        let users =
            json!({"identities": [{"name": "curule", "credentials": keys, "actions": ["Read", "Write", "List"]}]});
        let (users, dir) = (self.home.write("users.json", &users.to_string()), self.home.path().display());
        let mut command = Command::new(&self.program);
        command.args(["server", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-s3.port.iceberg=0", "-volume.max=20"]);
        command.args(["-master.volumeSizeLimitMB=64", "-volume.minFreeSpace=0", "-master.telemetry=false"]);
        command.args([format!("-dir={dir}"), format!("-s3.config={}", users.display())]);
        command.args(["filer", "s3"].map(|part| format!("-{part}.localSocket={dir}/{part}.sock")));
        for (part, (http, grpc)) in PARTS.iter().zip(self.ports) {
            command.args([format!("-{part}.port={http}"), format!("-{part}.port.grpc={grpc}")]);
        }
        let [filer, s3] = [2, 3].map(|part| SocketAddr::from(([127, 0, 0, 1], self.ports[part].0)));
        let process = self.home.spawn(Agent::at(filer, None), &command);
        wait_within(PATIENCE, "SeaweedFS is ready", || {
            // A directory there is a bucket.
            TcpStream::connect(s3).is_ok() && [201, 409].contains(&process.post("/buckets/backups/", "").send().code)
        });
        process
    }

    fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports[3].0)
    }
}

#[test]
fn encrypted_backups_survive_an_outage_of_the_bucket() {
    let Some(seaweed) = Seaweed::find() else { return skipped(Missing::Tool("SeaweedFS")) };
    let (bucket, files) = (seaweed.start(), Home::dev());
    let other = files.start();
    let [identity, fetched] = ["identity", "fetched"].map(|name| files.path().join(name).display().to_string());
    let public = run(&other, "", &["snapshot", "keygen", &identity]).1;
    let endpoint = seaweed.endpoint();
    let destination = format!(
        r#"aws_storage {{ s3_bucket = "backups" s3_region = "test" s3_endpoint = "{endpoint}" s3_force_path_style = true
                         access_key_id = "key" secret_access_key = "secret" }}
           encryption {{ age_recipients = ["{}"] }}"#,
        public.trim()
    );
    let home = Home::dev().config(&every_second(2, &destination));
    let agent = home.start();
    // The upload has several parts.
    write_megabytes(&agent, 12);
    await_new_backup(&agent);

    bucket.crash();
    wait_within(PATIENCE, "a backup fails", || !last_error(&agent).is_empty());
    agent.put("/v1/kv/meanwhile", "").expect(200, "true");
    // Until the bucket has been read, no new backup can hide a loss.
    agent.signal(Signal::SIGSTOP);
    let _bucket = seaweed.start();
    let stored = |secret: &str, words: &[&str]| {
        let flags = [format!("-aws-s3-endpoint={endpoint}"), format!("-aws-secret-access-key={secret}")];
        let bucket =
            ["-aws-s3-bucket=backups", "-aws-s3-region=test", "-aws-s3-force-path-style", "-aws-access-key-id=key"];
        run(&other, "", &[&["snapshot", words[0], &flags[0], &flags[1]], &bucket[..], &words[1..]].concat())
    };
    wait_within(PATIENCE, "the last backup can be read", || stored("secret", &["fetch", &fetched]).0 == 0);
    assert!(run(&other, "", &["snapshot", "restore", &fetched]).1.contains("encrypted"));
    assert_eq!(run(&other, "", &["snapshot", "restore", "-age-identity", &identity, &fetched]).0, 0);
    other.get("/v1/kv/ballast/47").status(200);

    agent.signal(Signal::SIGCONT);
    wait_within(PATIENCE, "backups go on", || last_error(&agent).is_empty());
    await_new_backup(&agent);
    agent.crash();

    // The crash may have come between a backup and the deletion of an old one.
    let listed = stored("secret", &["list"]).1;
    assert!((2..=3).contains(&listed.matches(".snap.age").count()), "{listed}");
    let (code, said) = stored("wrong", &["list"]);
    assert!(code == 1 && said.contains("403"), "{said}");
}

/// The faults of the simulation in the `backup` crate, with real processes.
#[test]
fn crashes_wrong_clocks_and_foreign_files_leave_the_right_backups() {
    let Some(seaweed) = Seaweed::find() else { return skipped(Missing::Tool("SeaweedFS")) };
    let (mut bucket, files, clock) = (seaweed.start(), Home::dev(), WrongClock::new());
    let (other, endpoint) = (files.start(), seaweed.endpoint());
    let stored = |words: &[&str]| {
        let endpoint = format!("-aws-s3-endpoint={endpoint}");
        let bucket = ["-aws-s3-bucket=backups", "-aws-s3-region=test", "-aws-s3-force-path-style", &endpoint];
        let keys = ["-aws-access-key-id=key", "-aws-secret-access-key=secret"];
        run(&other, "", &[&["snapshot", words[0]], &bucket[..], &keys[..], &words[1..]].concat())
    };
    wait_within(PATIENCE, "another cluster has a backup", || stored(&["agent", "-interval=0"]).0 == 0);
    let foreign = stored(&["list"]).1.split_whitespace().find(|word| word.starts_with("consul-")).unwrap().to_owned();
    let junk = "/buckets/backups/consul-snapshot/consul-1700000000000000000.snap";
    bucket.put(junk, "notes").status(201);

    let destination = format!(
        r#"aws_storage {{ s3_bucket = "backups" s3_region = "test" s3_endpoint = "{endpoint}" s3_force_path_style = true
                         access_key_id = "key" secret_access_key = "secret" }}"#
    );
    let home = clock.rules(Home::durable().config(&every_second(3, &destination)));
    let (mut agent, mut random, fetched) = (home.start(), SeededRng::new(1), files.path().join("fetched"));
    write_megabytes(&agent, 1);
    for round in 0..8 {
        // S3 refuses signatures that are off by more than 15 minutes.
        clock.set_ahead([0, 600, -600][round % 3]);
        agent.put(format!("/v1/kv/round-{round}"), "").status(200);
        await_new_backup(&agent);
        // The steps of the next backup follow each other quickly.
        std::thread::sleep(Duration::from_millis(random.below(1500)));
        if round == 3 {
            bucket.crash();
            wait_within(PATIENCE, "a step fails", || !last_error(&agent).is_empty());
            bucket = seaweed.start();
        }
        agent.crash();
        agent = home.start();
    }
    clock.set_ahead(0);
    await_new_backup(&agent);
    wait_within(PATIENCE, "three of its backups are left", || {
        stored(&["list"]).1.lines().filter(|line| line.starts_with("consul-")).count() == 4
    });
    agent.crash();
    assert!(stored(&["list"]).1.contains(&foreign));
    bucket.get(junk).expect(200, "notes");
    let (code, said) = stored(&["fetch", fetched.to_str().unwrap()]);
    assert!(code == 0 && said.contains("Several clusters"), "{said}");
    assert_restores(&fetched, "round-7");

    let name = "-aws-s3-static-snapshot-name=prod~dc[1].snap";
    assert_eq!(stored(&["agent", "-interval=0", name]).0, 0);
    bucket.get("/buckets/backups/prod~dc%5B1%5D.snap").status(200);
    assert_eq!(stored(&["fetch", name, fetched.to_str().unwrap()]).0, 0);
}
