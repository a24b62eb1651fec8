//! Saving, verifying and pruning, with archives and stores that fail.

use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use object_store::memory::InMemory;
use serde_json::{Value, json};
use wire::archive::SnapshotMeta;
use wire::time::GoTime;

use crate::encryption::{Identities, generate};
use crate::target::Place;
use crate::{Backup, Config, Pieces, Target, load};

fn archive_of(body: &[u8]) -> Vec<u8> {
    let mut archive = Vec::new();
    wire::archive::write(&mut archive, &SnapshotMeta::default().with_size(body.len() as u64), body, 0).unwrap();
    archive
}

fn empty_state() -> Vec<u8> {
    let mut body = Vec::new();
    replica::codec::write_state(&state::State::default(), &mut body).unwrap();
    body
}

fn pieces(parts: Vec<io::Result<Vec<u8>>>) -> Pieces {
    let (sender, pieces) = tokio::sync::mpsc::channel(parts.len());
    parts.into_iter().for_each(|part| sender.try_send(part.map(Bytes::from)).unwrap());
    pieces
}

fn targets(config: &Value) -> Result<Vec<Target>, String> {
    Config::decode(config)?.targets(None, std::env::temp_dir())
}

fn directory(path: &Path, retain: u64) -> Target {
    targets(&json!({"local_storage": {"path": path}, "snapshot": {"retain": retain}})).unwrap().remove(0)
}

fn second(number: i64) -> GoTime {
    GoTime::from_unix(1_800_000_000 + number, 0)
}

async fn back_up(target: &Target, time: i64) -> Backup {
    let saved = target.save(pieces(vec![Ok(archive_of(&empty_state()))]), second(time)).await.unwrap();
    target.prune(&saved).await.unwrap();
    saved
}

async fn times(target: &Target) -> Vec<i64> {
    target.list().await.unwrap().iter().map(|backup| backup.time.since(&second(0)).0 / 1_000_000_000).collect()
}

#[tokio::test]
async fn the_newest_stay_and_so_does_the_one_just_saved() {
    let home = tempfile::tempdir().unwrap();
    let local = directory(&home.path().join("new"), 2);
    for target in [Target { place: Place::Store(Arc::new(InMemory::new())), ..local.clone() }, local] {
        for time in [1, 2, 3] {
            back_up(&target, time).await;
        }
        assert_eq!(times(&target).await, [2, 3]);
        back_up(&target, 0).await;
        assert_eq!(times(&target).await, [0, 3], "the clock has gone back");
    }
}

#[tokio::test]
async fn only_backups_and_abandoned_files_are_deleted() {
    let home = tempfile::tempdir().unwrap();
    let others = [".consul-partial-locked", "consul-20240101.snap", "consul-1700000000000000000.snap.keep", "notes"];
    for name in others.into_iter().chain([".consul-partial-abandoned", "consul-1700000000000000000.snap"]) {
        std::fs::write(home.path().join(name), "x").unwrap();
    }
    let in_use = std::fs::File::open(home.path().join(others[0])).unwrap();
    in_use.lock().unwrap();
    let saved = back_up(&directory(home.path(), 1), 0).await;
    assert!(others.into_iter().chain([&*saved.name]).all(|name| home.path().join(name).exists()));
    assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), others.len() + 1);
}

#[tokio::test]
async fn an_archive_that_does_not_load_is_no_backup() {
    let home = tempfile::tempdir().unwrap();
    let (target, whole) = (directory(home.path(), 1), archive_of(&empty_state()));
    back_up(&target, 1).await;
    for (parts, reason) in [
        (vec![Ok(whole[..whole.len() - 1].to_vec())], "does not load"),
        (vec![Ok(whole), Err(io::Error::other("no leader"))], "no leader"),
        // Its sums are right, but no server could restore it.
        (vec![Ok(archive_of(&[empty_state(), vec![99, 0x80]].concat()))], "unknown message type 99"),
    ] {
        let error = target.save(pieces(parts), second(2)).await.unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!((times(&target).await, std::fs::read_dir(home.path()).unwrap().count()), (vec![1], 1));
}

#[tokio::test]
async fn only_a_recipient_can_open_an_encrypted_backup() {
    let (home, (identity, public)) = (tempfile::tempdir().unwrap(), generate());
    let config = json!({"local_storage": {"path": home.path()}, "encryption": {"age_recipients": [public]}});
    let target = targets(&config).unwrap().remove(0);
    let (saved, mut stored) = (back_up(&target, 1).await, Vec::new());
    target.fetch(&saved, &mut stored).await.unwrap();
    assert!(saved.name.ends_with(".snap.age") && load(&stored[..], drop).is_err());

    let mut plain = Vec::new();
    let own = Identities::parse(&identity.replace('\n', "\r\n")).unwrap();
    own.open(&stored[..]).unwrap().read_to_end(&mut plain).unwrap();
    assert_eq!(plain, archive_of(&empty_state()));
    assert!(Identities::parse(&generate().0).unwrap().open(&stored[..]).is_err());
}

#[test]
fn wrong_settings_are_named() {
    let secret = generate().0.lines().last().unwrap().to_owned();
    for (config, reason) in [
        (json!({}), "no destination"),
        (json!({"encryption": {"age_recipient": "x"}}), "unknown keys: encryption.age_recipient"),
        (json!({"encryption": {"age_recipients": []}}), "is empty"),
        (json!({"encryption": {"age_recipients": [secret]}}), "is not a public key"),
        (json!({"snapshot": {"retain": -1}}), "cannot be negative"),
        (json!({"snapshot": {"interval": "often"}}), "interval"),
        (json!({"aws_storage": {"s3_region": "eu-west-1"}}), "s3_bucket"),
        (json!({"aws_storage": {"s3_bucket": "b", "s3_kms_key": "k"}}), "needs s3_enable_kms"),
        (json!({"azure_blob_storage": {"container_name": "c"}}), "needs account_name"),
    ] {
        let error = targets(&config).err().unwrap_or_default();
        assert!(error.contains(reason) && !error.contains(&secret), "{config}: {error}");
    }
}

#[test]
fn a_bucket_turns_the_single_directory_off() {
    let names = |config| targets(&config).unwrap().iter().map(Target::to_string).collect::<Vec<_>>();
    assert_eq!(
        names(json!({"local_storage": {"path": "."}, "aws_storage": {"s3_bucket": "b"}})),
        ["s3://b/consul-snapshot"]
    );
    let listed = json!({"local_storage": [{"path": "/a"}, {"path": "/b"}], "google_storage": [{"bucket": "g"}]});
    assert_eq!(names(json!({"backup_destinations": listed})), ["/a", "/b", "gs://g"]);
}
