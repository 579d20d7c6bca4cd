//! Finding the store that a configuration names, and translating its settings.

use grapevine_loki::testdata::{CONFIG, Writer, wal};
use grapevine_loki::{Reporter, translate};

use crate::site::{Site, chunk};

#[test]
fn chunks_are_found_wherever_either_client_puts_them() {
    for (store, settings, directory) in [
        ("filesystem", "storage_config: {filesystem: {directory: x}, object_prefix: p/q}", "x/p/q"),
        ("filesystem", "storage_config: {filesystem: {directory: x}}", "."),
        ("filesystem", "storage_config: {object_store: {filesystem: {dir: x}, storage_prefix: p}}", "x/p"),
        ("filesystem", "common: {storage: {object_store: {filesystem: {dir: x}}}}", "x"),
        ("n", "storage_config: {named_stores: {filesystem: {n: {directory: x}}}}", "x"),
        ("n", "storage_config: {object_store: {named_stores: {filesystem: {n: {dir: x}}}}}", "x"),
    ] {
        let site = Site::new("");
        site.write(
            "loki.yaml",
            format!("schema_config: {{configs: [{{object_store: {store}}}]}}\n{settings}"),
        );
        Writer { root: site.dir.path().join(directory), delimiter: None }.chunk(&chunk("a", 0, &["line"]));
        assert_eq!(site.import().expect(0, &["found no write-ahead log"]).verified, 1, "{settings}");
        assert_eq!(
            site.dir.path().join("journal").exists(),
            directory != ".",
            "the store must stay unchanged"
        );
    }
}

#[test]
fn options_supply_what_the_file_does_not_say() {
    let mut site = Site::new("");
    site.store.chunk(&chunk("a", 0, &["flushed"]));
    site.write(
        "second/checkpoint.000001/00000000",
        wal::segment(&[wal::checkpoint(&chunk("b", 0, &["unflushed"]))]),
    );
    site.write(
        "loki.yaml",
        CONFIG.replace(": chunks", ": '/no/such/volume/${STORE}'").replace(": filesystem", ": gcs"),
    );
    site.import().expect_failure("`gcs` is not supported");
    site.options.settings.push(("schema_config.configs.0.object_store".into(), "filesystem".into()));
    site.import().expect_failure("--expand-env");
    site.options.expand_env = true;
    site.import().expect_failure("--path-map");
    site.options.wal_dirs.push(site.dir.path().join("second"));
    site.import().expect(1, &["found no chunks in `/no/such/volume/chunks"]);
    site.options.path_map.push(("/no/such/volume".into(), site.dir.path().into()));
    site.import().expect(0, &[]);
    assert_eq!(site.lines(), ["flushed", "unflushed"]);
    site.selection.tenants.insert("typo".to_owned());
    site.import().expect_failure("no tenant `typo`; its tenants are fake");
}

#[test]
fn a_retention_period_is_adopted_only_if_it_was_in_force() {
    let enabled = "compactor: {retention_enabled: true}\nruntime_config: {file: overrides.yaml}";
    for (settings, period, objection) in [
        ("", "0s", Some("never in force")),
        (enabled, "0s", None),
        (&format!("{enabled}\nauth_enabled: false"), "0s", Some("never in force")),
        (enabled, "[", Some("could not be read")),
        (enabled, "invalid", Some("too early")),
    ] {
        let site = Site::new(&format!("limits_config: {{retention_period: 168h}}\n{settings}"));
        site.write("overrides.yaml", format!("overrides: {{fake: {{retention_period: {period}}}}}"));
        let check = |_: &str, _: &str, value: &toml::Value| {
            if value.as_str() == Some("invalid") { Err(String::new()) } else { Ok(()) }
        };
        let (text, _) = translate(&site.config(&Reporter::new(drop)).unwrap(), &check);
        assert_eq!(
            text.parse::<toml::Table>().unwrap().contains_key("limits"),
            objection.is_none(),
            "{text}"
        );
        assert!(
            text.contains(objection.unwrap_or("[tenants.\"fake\".limits]\nretention_period = \"0s\"")),
            "{text}"
        );
    }
}

#[test]
fn parts_of_the_installation_that_are_not_found_are_reported() {
    let mut site = Site::new(
        "ingester: {wal: {dir: gone/wal}}\nruler_storage: {local: {directory: gone/rules}}\n\
         compactor: {delete_request_store: filesystem}",
    );
    site.store.chunk(&chunk("a", 0, &["line"]));
    site.import().expect(2, &["no write-ahead log", "rules directory", "no database of delete requests"]);
    site.options.settings = vec![
        ("ingester.wal.enabled".into(), "false".into()),
        ("ruler_storage.local.directory".into(), "".into()),
    ];
    site.selection.times = 0..=1;
    site.import().expect(0, &["the store has chunks from 2025-11-08 to 2025-11-08"]);
}
