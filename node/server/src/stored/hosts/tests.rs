//! Pins the files, the messages and the digests of release 0.7.0 for a host that was acknowledged and renamed.

use grapevine_base::runtime::env::Env;
use grapevine_ruler::lww;

use crate::metadata::hosts::profile::{Acknowledged, ProfileRecord, Profiles};
use crate::metadata::hosts::record::{HostRecord, Kind, Records};
use crate::metadata::saved::{Entries, Entry, Name, Store};
use crate::replication::metadata::ReplicatedSet;

const HOSTS: &str = r#"[
    [{"tenant":"/7c","name":"invitation"},
     {"at":1,"value":{"invitation":{"secret_hash":"sha256$a5","tenant":"a","host":null,"expires_at":9,
      "is_reusable":false,"is_relay":false,"is_closed":true}}}],
    [{"tenant":"a/new","name":"credential"},
     {"at":3,"value":{"credential":{"is_revoked":false,"secret_hash":"sha256$84","invitation":"7c","is_relay":false}}}],
    [{"tenant":"a/new","name":"settings"},
     {"at":4,"value":{"settings":{"silent_after_seconds":null,"budget":5000}}}],
    [{"tenant":"a/old","name":"credential"},
     {"at":5,"value":{"credential":{"is_revoked":true,"secret_hash":"sha256$84","invitation":"7c","is_relay":false}}}],
    [{"tenant":"a/old","name":"retired"},
     {"at":7,"value":{"retired":{"order":2}}}],
    [{"tenant":"a/old","name":"settings"},
     {"at":6,"value":{"retired":{"order":-9223372036854775808}}}],
    [{"tenant":"a/old~sha256$84","name":"renamed"},
     {"at":8,"value":{"credential":{"is_revoked":true,"secret_hash":"sha256$84","invitation":"new","is_relay":false}}}]
]"#;
const HOSTS_MESSAGE: &[u8] =
    b"\x07\x03/\x37c\x0ainvitation\x02\0\x09sha\x32\x35\x36\x24a\x35\x01a\0\x12\0\0\x01\x05a/new\x0acredential\x06\
      \x01\0\x09sha\x32\x35\x36\x24\x38\x34\x02\x37c\0\x05a/new\x08settings\x08\x02\0\x01\xfb\x88\x13\x05a/old\x0a\
      credential\x0a\x01\x01\x09sha\x32\x35\x36\x24\x38\x34\x02\x37c\0\x05a/old\x07retired\x0e\x03\x04\x05a/old\
      \x08settings\x0c\x03\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x0fa/old~sha\x32\x35\x36\x24\x38\x34\x07renamed\x10\
      \x01\x01\x09sha\x32\x35\x36\x24\x38\x34\x03new\0";

const PROFILES: &str = r#"[
    [{"tenant":"/7c","name":"profile"},
     {"at":1,"profile":{"versions":[[-9223372036854775808,{"role":"web"}]],"retire_after_seconds":null,
      "silent_after_seconds":null,"invitation":"","joined_at":0},"expires_at":8}],
    [{"tenant":"a/new","name":"acknowledged"},
     {"at":5,"profile":{"versions":[[3,{"ae314c096e7d25e7":""}]],"retire_after_seconds":null,
      "silent_after_seconds":null,"invitation":"","joined_at":0},"expires_at":null}],
    [{"tenant":"a/new","name":"profile"},
     {"at":4,"profile":{"versions":[[-9223372036854775808,{"role":"web"}]],"retire_after_seconds":null,
      "silent_after_seconds":null,"invitation":"7c","joined_at":2},"expires_at":null}],
    [{"tenant":"a/old","name":"acknowledged"},
     {"at":7,"profile":null,"expires_at":null}],
    [{"tenant":"a/old","name":"profile"},
     {"at":6,"profile":null,"expires_at":null}]
]"#;
const PROFILES_MESSAGE: &[u8] =
    b"\x05\x03/\x37c\x07profile\x02\x01\x01\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x01\x04role\x03web\0\0\0\0\x01\x10\
      \x05a/new\x0cacknowledged\x0a\x01\x01\x06\x01\x10ae\x33\x31\x34c\x30\x39\x36e\x37d\x32\x35e\x37\0\0\0\0\0\0\
      \x05a/new\x07profile\x08\x01\x01\xfd\xff\xff\xff\xff\xff\xff\xff\xff\x01\x04role\x03web\0\0\x02\x37c\x04\0\
      \x05a/old\x0cacknowledged\x0e\0\0\x05a/old\x07profile\x0c\0\0";

/// Reads the same entries from a file and from a message, and checks that they are encoded as they were.
async fn read_both<E: Entry>(list: &str, message: &[u8], digest: u64) -> [Entries<E>; 2] {
    let list = list.replace([' ', '\n'], "");
    let config = bincode::config::standard();

    let dir = tempfile::tempdir().unwrap();
    let file = format!(r#"{{"version":1,"{}":{list}}}"#, E::FILE_NAME.trim_end_matches(".json"));
    std::fs::write(dir.path().join(E::FILE_NAME), file).unwrap();
    let from_file = Store::<E>::read_blocking(dir.path()).unwrap();

    // Tombstones of that age expire in the store.
    let dir = tempfile::tempdir().unwrap();
    let store = Store::<E>::open(Env::system(dir.path().to_owned())).await.unwrap();
    let (sent, _) = bincode::decode_from_slice::<Vec<(Name, E)>, _>(message, config).unwrap();
    assert_eq!(sent, Vec::from_iter(from_file.clone()));
    ReplicatedSet::learn(&store, sent).await.unwrap();

    let entries = Vec::from_iter(&from_file);
    assert_eq!(serde_json::to_string(&entries).unwrap(), list);
    assert_eq!(bincode::encode_to_vec(&entries, config).unwrap(), message);
    assert_eq!(lww::digest(&from_file), digest);

    [from_file, (*store.known()).clone()]
}

#[tokio::test]
async fn a_rename_has_the_form_of_release_0_7_0_and_is_no_credential() {
    for entries in read_both::<HostRecord>(HOSTS, HOSTS_MESSAGE, 4_280_554_368_369_186_429).await {
        let records = Records(&entries);
        let (name, value) = records.credential("a", "new").unwrap().rename_entry("old", "new");
        let rename = records.get(Kind::Renamed, "a", &name).unwrap();

        assert_eq!(records.renamed_to("a", "old"), Some("new"));
        assert_eq!((&rename.value, rename.credential()), (&value, None));
    }
}

#[tokio::test]
async fn an_acknowledgement_has_the_form_of_release_0_7_0_and_is_no_profile() {
    for entries in read_both::<ProfileRecord>(PROFILES, PROFILES_MESSAGE, 13_341_873_787_739_121_558).await {
        let expected = Acknowledged { loss: Some(3), files: [0xae31_4c09_6e7d_25e7].into() };

        assert_eq!(Profiles(&entries).acknowledged("a", "new"), expected);
        assert_eq!(entries[&Kind::Acknowledged.key("a", "new")].profile(), None);
        assert_eq!(Profiles(&entries).stored("a", "new").unwrap().labels()["role"], "web");
    }
}
