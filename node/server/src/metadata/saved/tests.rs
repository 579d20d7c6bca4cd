//! Tests the journal of a store through the registry of hosts.

use std::fs;
use std::path::Path;

use grapevine_base::runtime::env::Env;
use proptest::prelude::{any, prop_assert_eq, proptest};
use proptest::sample::Index;

use super::{Name, Store, journal};
use crate::metadata::hosts::record::{HostRecord, HostSettings, Kind, Value};

fn entry(host: usize, at: i64) -> (Name, HostRecord) {
    (
        Kind::Settings.key("fake", &format!("h{host}")),
        HostRecord { at, value: Value::Settings(HostSettings::default()) },
    )
}

async fn open(dir: &Path) -> Store<HostRecord> {
    Store::open(Env::system(dir.to_owned())).await.unwrap()
}

/// The number of entries that a release without journals reads.
fn in_file(dir: &Path) -> usize {
    Store::<HostRecord>::FILE.read_blocking(dir).unwrap().unwrap_or_default().len()
}

#[tokio::test]
async fn a_thousand_additions_write_each_entry_a_few_times_and_survive_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;

    let (mut rewritten, mut size) = (0, 0);
    for host in 0..1000 {
        store.learn(vec![entry(host, 1)]).await.unwrap();

        let now: u64 = fs::metadata(dir.path().join("hosts.json")).unwrap().len();
        rewritten += if std::mem::replace(&mut size, now) == now { 0 } else { host + 1 };
    }
    assert!(rewritten < 5000, "{rewritten}");
    assert!(in_file(dir.path()) < 1000);

    assert_eq!(Store::<HostRecord>::read_blocking(dir.path()).unwrap(), *store.known());
    let exported: Vec<u8> = Store::<HostRecord>::export_blocking(dir.path()).unwrap().unwrap();
    assert_eq!(super::parse::<HostRecord>(&exported).unwrap(), *store.known());

    assert_eq!(open(dir.path()).await.known(), store.known());
    assert_eq!(in_file(dir.path()), 1000);
}

#[tokio::test]
async fn a_change_and_a_stop_reach_the_file_and_a_deleted_file_takes_its_journal_along() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.learn((0..100).map(|host| entry(host, 1)).collect()).await.unwrap();

    for (host, expected) in [(100, 100), (0, 101), (101, 101)] {
        store.learn(vec![entry(host, 2)]).await.unwrap();
        assert_eq!(in_file(dir.path()), expected, "after {host}");
    }
    store.compact().await;
    assert_eq!(in_file(dir.path()), 102);

    store.learn(vec![entry(102, 2)]).await.unwrap();
    fs::remove_file(dir.path().join("hosts.json")).unwrap();
    assert!(open(dir.path()).await.known().is_empty());
}

proptest! {
    #[test]
    fn damage_to_one_file_and_a_torn_write_lose_no_entry(place: Index, byte in any::<u8>(), is_copy: bool) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(if is_copy { "hosts.json.journal.copy" } else { "hosts.json.journal" });
        journal::append(dir.path(), &[entry(0, 1), entry(1, 1)]).unwrap();

        let mut content: Vec<u8> = fs::read(&path).unwrap();
        content.truncate(place.index(content.len()));
        content.push(byte);
        fs::write(&path, content).unwrap();
        journal::append(dir.path(), &[entry(2, 1)]).unwrap();

        let read = super::Entries::<HostRecord>::from_iter(journal::read(dir.path()).unwrap());
        prop_assert_eq!(read, (0..3).map(|host| entry(host, 1)).collect::<super::Entries<HostRecord>>());
    }
}
