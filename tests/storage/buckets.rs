//! Buckets with one name at two real S3 servers, which have different secret keys.

use grapevine_base::config::Config;
use tempfile::TempDir;

use super::store_moves::run_move;
use crate::harness::client::forward;
use crate::harness::cluster::{grapevine, printed};
use crate::harness::files::packs;
use crate::harness::node::{Node, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::s3::{KEY, S3, SECRET};
use crate::harness::until;
use crate::harness::workload::START;

const STORE: &str = "s3://logs/packs";
const OTHER_SECRET: &str = "hunter2";

fn section(name: &str, endpoint: &str, secret: &str) -> String {
    format!("[{name}]\nendpoint = '{endpoint}'\naccess_key_id = '{KEY}'\nsecret_access_key = '{secret}'\n")
}

fn store_a_line(node: &Node) {
    node.push(Form::Json, &[Push::new([("app", "old")], vec![(START, "x".to_owned())])]);
    node.flush();
}

fn assert_moved(node: &Node, from: &S3, to: &S3) {
    let count = |server: &S3| packs(&server.bucket()).len();

    until("the move", || run_move(node).ok().filter(|()| count(from) == 0 && count(to) == 1));
    assert_eq!(node.lines(&forward(r#"{app="old"}"#, START, START + 1)).len(), 1);
}

#[test]
fn the_cold_store_and_backups_have_their_own_provider_and_a_reload_rotates_its_key() {
    let Some((near, mut far)) = S3::start().zip(S3::start()) else { return };
    far.change_secret(OTHER_SECRET);
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let file = dir.path().join("grapevine.toml").display().to_string();
    let configure = |secret: &str| {
        let parts = [
            format!("data_dir = {data:?}\nchunk_store = '{STORE}'\n"),
            section("s3", &near.endpoint(), SECRET),
            section("cold_s3", &far.endpoint(), secret),
            section("backup_s3", &far.endpoint(), OTHER_SECRET),
        ];
        std::fs::write(&file, parts.concat()).unwrap();
    };
    let serve = || Serve::on(&data).with(format!("--config={file}")).listing("");

    configure("revoked");
    let node = serve().start();
    store_a_line(&node);
    node.stop();

    let node = serve().set("cold.store", STORE).start();
    run_move(&node).unwrap_err();

    configure(OTHER_SECRET);
    node.hang_up();
    assert_moved(&node, &near, &far);
    assert!(!node.get("/config").text().contains(OTHER_SECRET));
    assert!(!node.last_words().contains(OTHER_SECRET));

    let node = serve().start();
    assert_moved(&node, &far, &near);
    node.stop();

    printed(&grapevine(&["backup", "s3://logs/backup", "--config", &file]));
    assert_eq!(packs(&far.bucket().join("backup/packs")).len(), 1);
}

#[test]
fn a_previous_provider_does_not_get_the_credentials_of_the_new_one() {
    let Some((mut old, new)) = S3::start().zip(S3::start()) else { return };
    let dir = TempDir::new().unwrap();
    let serve = |server: &S3| server.store_of(Serve::on(dir.path())).listing("");

    let node = serve(&old).start();
    store_a_line(&node);
    assert_moved(&node, &new, &old);
    node.stop();

    // The old server would accept the key.
    let node = serve(&new).start();
    let error = run_move(&node).unwrap_err();
    assert!(error.contains("[previous_s3]"), "{error}");
    node.stop();

    old.change_secret(OTHER_SECRET);
    let node = serve(&new)
        .set("previous_s3.endpoint", &format!("{}/", old.endpoint()))
        .set("previous_s3.access_key_id", KEY)
        .variable("GRAPEVINE_PREVIOUS_S3_SECRET_ACCESS_KEY", OTHER_SECRET)
        .start();
    assert_moved(&node, &old, &new);
}

#[test]
fn a_reload_does_not_take_the_key_of_another_endpoint() {
    let load = |endpoint, secret| Config::load(&section("cold_s3", endpoint, secret), [], []).unwrap();
    let change = load("http://127.0.0.1:1", "a").changed_to(&load("http://127.0.0.1:2", "b"));

    assert!(change.taken.is_empty());
    assert_eq!(change.restart, ["cold_s3.endpoint", "cold_s3.secret_access_key"]);
}

#[test]
fn incomplete_and_unusable_settings_are_rejected() {
    for (file, expected) in [
        ("cold_s3.endpoint = 'http://127.0.0.1:1'", "are not sent there"),
        ("cold_s3 = {endpoint = 'http://127.0.0.1:1', profile = 'a', use_role = true}", "exactly one"),
        ("cold_s3.endpoint = 'http://a:hunter2@127.0.0.1:1'", "without credentials"),
        ("backup_s3.profile = 'a'", "`backup_s3.endpoint` is missing"),
        ("previous_s3.secret_access_key = 'hunter2'", "needs both"),
        ("s3.sse = 'SSE-C'", "use SSE-S3"),
        ("s3.sse_kms_key_id = 'a'", "needs `sse"),
        ("s3.storage_class = 'glacier'", "cannot be read"),
        ("cold_s3.storage_class = 'DEEP_ARCHIVE'", "cannot be read"),
        (r#"s3.storage_class = "a\nb""#, "ASCII"),
    ] {
        let error = Config::load(file, [], []).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains(OTHER_SECRET), "{file}: {error}");
    }
    Config::load("cold_s3.storage_class = 'GLACIER_IR'", [], []).unwrap();
}
