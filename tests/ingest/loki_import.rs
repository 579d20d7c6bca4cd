//! `grapevine import loki` against real nodes. The tests of `node/loki` cover the formats and seeded faults.

use std::io::{BufRead, BufReader};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use grapevine_loki::testdata::{Chunk, DAY, Entry, START, Writer, wal, write};
use tempfile::TempDir;

use crate::access::users::grapevine;
use crate::docs::examples::commands;
use crate::harness::client::{Client, forward};
use crate::harness::cluster::{Site, agreed, printed};
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::proxies::nginx;
use crate::harness::push::{Form, Push};
use crate::harness::s3::{KEY, S3, SECRET};
use crate::harness::until;

/// The warning about imported rules on a node without receivers.
const NEVER_FIRES: &str = "may never fire";
const ALL: &str = r#"{app=~".+"}"#;
const RULES: &str = "groups: [{name: a b, rules: [{alert: Many, expr: 'sum(rate({app=\"web\"}[1m])) > 9'}]}]";

struct Loki {
    dir: TempDir,
    store: Writer,
}

impl Loki {
    fn new(settings: &str) -> Loki {
        let dir = TempDir::new().unwrap();
        Loki { store: Writer::create(dir.path(), settings), dir }
    }

    fn serve(&self) -> Serve {
        Serve::on(&self.dir.path().join("node")).listing("rejected lines").listing(NEVER_FIRES)
    }

    /// Without `HOME` there is no journal, so each run sends everything.
    fn command(&self, url: &str) -> Command {
        let mut command = Command::new(GRAPEVINE);
        command.env_clear().args(["import", "loki", "--addr", url]).arg(self.dir.path().join("loki.yaml"));
        command
    }

    /// Asserts the exit code and parts of the output, in which runs of spaces count as one. Returns standard output.
    #[track_caller]
    fn import(&self, node: &Client, arguments: &[&str], code: i32, texts: &[&str]) -> String {
        let output = self.command(&node.url()).args(arguments).output().unwrap();
        let [printed, said] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        let words = Vec::from_iter(printed.split_whitespace().chain(said.split_whitespace())).join(" ");
        assert!(
            output.status.code() == Some(code) && texts.iter().all(|text| words.contains(text)),
            "{}\n{printed}{said}",
            output.status
        );
        printed
    }
}

/// Entries that are spread over three days.
fn chunk(tenant: &str, app: &str, entries: i64) -> Chunk {
    Chunk::new(
        tenant,
        &[("app", app)],
        (0..entries)
            .map(|n| Entry::new(3 * DAY / entries * n + 1, format!("{app} {n:060}")).with("k8s.pod", "p")),
    )
}

/// Asserts that log queries and metric queries find exactly the entries of these chunks.
#[track_caller]
fn assert_has(node: &Client, chunks: &[Chunk]) {
    let entries = chunks.iter().flat_map(|chunk| chunk.entries.clone());
    let mut expected =
        Vec::from_iter(entries.map(|entry| (entry.timestamp, String::from_utf8(entry.line).unwrap())));
    let mut found = node.lines(&forward(ALL, START, START + 4 * DAY)).all();
    expected.sort();
    found.sort();
    assert_eq!(found, expected);
    let (query, time) =
        (format!("sum(count_over_time({ALL}[5d])) or vector(0)"), (START + 4 * DAY).to_string());
    let count = node.ask("/loki/api/v1/query", &[("query", &query), ("time", &time)]).json();
    assert_eq!(count["data"]["result"][0]["value"][1], expected.len().to_string());
}

#[test]
fn tenants_and_rules_arrive_once_however_often_the_import_runs_and_damage_is_named() {
    let loki = Loki::new("ruler: {storage: {type: local, local: {directory: rules}}}");
    let chunks = [chunk("a", "web", 30), chunk("a", "K\u{F6}ln \"\\\n", 6), chunk("b", "unflushed", 9)];
    chunks[..2].iter().for_each(|chunk| drop(loki.store.chunk(chunk)));
    write(
        &loki.dir.path().join("state/wal/00000000"),
        wal::segment(&[wal::stream(&chunks[2]), wal::entries(&chunks[2])]),
    );
    write(&loki.dir.path().join("rules/a/web.yaml"), RULES);
    let node = loki.serve().with("--tenancy=header").start();
    loki.import(&node, &["--dry-run"], 0, &["a 2025-11-08 2025-11-10 2", "0 1 ~36"]);
    assert_has(&node.tenant("a"), &[]);
    loki.import(
        &node,
        &["--tenant=a", "--from=2025-11-09T00:00Z", "--to=2025-11-10T00:00:00.000000001Z"],
        0,
        &["12 12 0 0 1"],
    );
    for _ in 0..2 {
        loki.import(&node, &[], 0, &["36 36 0 0 1", "9 9 0 0 0"]);
        assert_has(&node.tenant("a"), &chunks[..2]);
        node.flush();
        assert_has(&node.tenant("b"), &chunks[2..]);
    }
    assert_eq!(
        node.tenant("a").lines(&forward(r#"{app="web"} | k8s_pod="p""#, START, START + DAY)).len(),
        10
    );
    write(&loki.dir.path().join("rules/a/web.yaml"), RULES.replace("Many", "Changed"));
    let damaged = loki.store.chunk(&chunk("a", "damaged", 3));
    write(&damaged, "short");
    loki.import(&node, &[], 5, &[damaged.to_str().unwrap(), "36 36", "keeping that version"]);
    assert!(node.tenant("a").get("/loki/api/v1/rules/web.yaml/a%20b").text().contains("alert: Many"));
}

#[test]
fn a_bucket_is_imported_into_a_cluster_with_the_settings_of_either_client() {
    let Some(s3) = S3::start() else { return };
    let (loki, site, endpoint) = (Loki::new(""), Site::new(), s3.endpoint());
    let (bucket, chunks) = (
        Writer { root: s3.bucket().join("p"), delimiter: Some(b':') },
        [chunk("fake", "web", 30), chunk("fake", "db", 9)],
    );
    bucket.chunk(&chunks[0]);
    Writer { root: bucket.root.clone(), delimiter: Some(b'-') }.chunk(&chunks[1]);
    bucket.index(&chunks, 3);
    // The chunks are on the second page of the listing.
    (0..1000).for_each(|n| write(&bucket.root.join(format!("dataobj/{n}")), ""));
    write(
        &s3.bucket().join("rules/fake/bg==/Zw=="),
        b"\x0a\x01g\x12\x01n\x22\x12\x0a\x09vector(0)\x1a\x01A\x22\x02\x08\x78",
    );
    let nodes = [site.serve(1), site.joining(2), site.joining(3)]
        .map(|serve| serve.listing(NEVER_FIRES).start_listening());
    agreed(&nodes);
    let host = endpoint.trim_start_matches("http://");
    let access =
        format!("endpoint: '{host}', insecure: true, access_key_id: {KEY}, secret_access_key: {SECRET}");
    for settings in [
        format!(
            "storage_config: {{object_prefix: p, aws: {{s3: 'http://{KEY}:{}@{host}/logs'}}}}",
            SECRET.replace(' ', "%20")
        ),
        format!(
            "storage_config: {{object_store: {{storage_prefix: p, s3: {{bucket_name: logs, {access}}}}}}}"
        ),
        format!(
            "storage_config: {{object_prefix: p}}\ncommon: {{storage: {{s3: {{bucketnames: logs, {access}}}}}}}"
        ),
    ] {
        write(
            &loki.dir.path().join("loki.yaml"),
            format!(
                "schema_config: {{configs: [{{object_store: s3, index: {{prefix: index_}}}}]}}\n{settings}"
            ),
        );
        assert!(
            !loki
                .import(&nodes[0], &[], 0, &["s3://logs/p/", "39 39", "Note: found no write-ahead log"])
                .contains(KEY)
        );
        assert_has(&nodes[1], &chunks);
    }
    assert!(nodes[0].get("/loki/api/v1/rules/n/g").text().contains("for: 2m"));
    loki.import(
        &nodes[0],
        &["--set=common.storage.s3.secret_access_key=wrong"],
        1,
        &["cannot list `s3://logs/p`"],
    );
}

/// Forwards connections to a node whose address changes when it restarts. Returns its own URL.
fn proxy(node_url: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(node) = TcpStream::connect(node_url.lock().unwrap().trim_start_matches("http://")) else {
                continue;
            };
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), node.try_clone().unwrap()), (node, client)]
            {
                std::thread::spawn(move || {
                    (std::io::copy(&mut from, &mut to), to.shutdown(std::net::Shutdown::Both))
                });
            }
        }
    });
    url
}

#[test]
fn an_import_continues_after_it_was_killed_and_after_the_node_was_killed() {
    let (loki, chunks) = (Loki::new(""), [chunk("fake", "web", 600)]);
    loki.store.chunk(&chunks[0]);
    // This node accepts one and a half days, and then almost nothing.
    let node = loki
        .serve()
        .set("limits.per_stream_rate_limit", "1B")
        .set("limits.per_stream_rate_limit_burst", "20KB")
        .start();
    let node_url = Arc::new(Mutex::new(node.url()));
    let mut command = loki.command(&proxy(node_url.clone()));
    command.env("HOME", loki.dir.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut first = command.spawn().unwrap();
    until("the second day", || (node.lines(&forward(ALL, START, START + 2 * DAY)).len() > 0).then_some(()));
    first.kill().unwrap();
    first.wait().unwrap();
    let mut second = command.spawn().unwrap();
    assert!(
        BufReader::new(second.stderr.take().unwrap()).lines().any(|line| line.unwrap().contains("retrying"))
    );
    node_url.lock().unwrap().clear();
    node.kill();
    let node = loki.serve().start();
    *node_url.lock().unwrap() = node.url();
    let output = second.wait_with_output().unwrap();
    assert!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("already imported 200 "),
        "{output:?}"
    );
    assert_has(&node, &chunks);
}

#[test]
fn entries_beyond_the_default_limits_are_imported_once_and_verified() {
    let loki = Loki::new("");
    let (names, long) = (Vec::from_iter((0..20).map(|n| format!("l{n}"))), "x".repeat(300 << 10));
    let many = Vec::from_iter(names.iter().map(|name| (name.as_str(), "v")).chain([("app", "many")]));
    loki.store.chunk(&Chunk::new("fake", &many, [Entry::new(1, "many labels")]));
    loki.store.chunk(&Chunk::new(
        "fake",
        &[("app", "wide"), ("url", &long[..3000])],
        [Entry::new(2, "long label")],
    ));
    loki.store.chunk(&Chunk::new("fake", &[("app", "long")], [Entry::new(3, long.as_str())]));
    let node = loki.serve().listing("splitting it").listing("too many or too long labels").start();

    for _ in 0..2 {
        loki.import(&node, &[], 0, &["3 3"]);

        let mut found = node.lines(&forward(ALL, START, START + DAY)).all();
        found.sort();
        assert!(
            String::from_iter(found.into_iter().map(|(_, line)| line))
                == format!("many labelslong label{long}")
        );
    }
}

#[test]
fn the_limits_of_the_node_slow_the_import_down_or_are_reported() {
    let loki = Loki::new("");
    let mut chunks = Vec::from_iter((0..7).map(|app| chunk("fake", &app.to_string(), 1)));
    chunks.push(Chunk::new(
        "fake",
        &[("app", "same time"), ("a", "b")],
        ["x", "y", "z"].map(|line| Entry::new(5, line)),
    ));
    chunks.iter().for_each(|chunk| drop(loki.store.chunk(chunk)));
    let serve = || loki.serve().set("limits.discover_service_name", "[]").set("limits.max_line_size", "100B");
    let node = serve()
        .set("limits.max_global_streams_per_user", "4")
        .set("limits.increment_duplicate_timestamp", "true")
        .start();
    loki.import(&node, &[], 0, &["10 10"]);
    assert_has(&node, &chunks);
    loki.store.chunk(&Chunk::new("fake", &[("app", "long")], [Entry::new(1, [b'x'; 101])]));
    // A stream with one more label does not count for the rejected one.
    let others = vec![(START + 2, "one".to_owned()), (START + 3, "two".to_owned())];
    node.flush();
    node.push(Form::Json, &[Push::new([("app", "long"), ("site", "other")], others)]);
    loki.import(&node, &[], 5, &["11 10", "max entry size"]);
    node.stop();
    let truncating = serve().set("limits.max_line_size_truncate", "true").listing("truncated a line");
    loki.import(&truncating.start(), &[], 5, &["truncated lines"]);
    loki.import(
        &serve().set("limits.retention_period", "7d").start(),
        &["--dry-run"],
        5,
        &["`limits.retention_period` would drop"],
    );
}

#[test]
fn an_import_needs_a_login_and_does_not_mix_tenants() {
    let (loki, chunks) = (Loki::new(""), [chunk("a", "web", 3), chunk("b", "db", 6)]);
    chunks.iter().for_each(|chunk| drop(loki.store.chunk(chunk)));
    let (users, (_, hash, _)) =
        (loki.dir.path().join("users.toml"), grapevine(&["hash", "password"], "a long password\n"));
    write(
        &users,
        format!(
            "[users.importer]\npassword = {:?}\ntenants = ['fake']\npermissions = [\"read\", \"write\"]\n",
            hash.trim()
        ),
    );
    let node = loki.serve().set("http.users", users.to_str().unwrap()).start();
    loki.import(&node, &[], 4, &["--username"]);
    let arguments = ["--username=importer", "--password=a long password", "--tenant=b"];
    loki.import(&node, &arguments[..2], 2, &["would mix the logs of 2 tenants"]);
    loki.import(&node, &arguments, 0, &["6 6"]);
    let nowhere = Client::new(proxy(Arc::default()).trim_start_matches("http://"));
    loki.import(&nowhere, &[], 3, &["cannot reach"]);
    loki.import(&nowhere, &["--dry-run"], 0, &["were not checked"]);
}

#[test]
fn the_translated_settings_are_a_valid_configuration_without_secrets() {
    let loki = Loki::new(
        "limits_config: {ingestion_rate_mb: 16, max_line_size: 1MB, retention_period: 744h, max_query_parallelism: 8}\n\
         ruler: {alertmanager_url: 'http://user:hunter2@alertmanager', external_labels: {rack: 7}}\nmemberlist: {bind_port: 1}",
    );
    let nowhere = Client::new(proxy(Arc::default()).trim_start_matches("http://"));
    let text = loki.import(
        &nowhere,
        &["--settings"],
        0,
        &["never in force", "max_query_parallelism: queries are not split", "# memberlist"],
    );
    let config = grapevine_base::config::Config::load(&text, [], []).unwrap();
    let limits = &config.limits;
    assert_eq!(
        (limits.ingestion_rate_mb, limits.max_line_size.0, limits.retention_period.nanos()),
        (16.0, 1 << 20, 0)
    );
    assert!(config.rules.external_labels["rack"] == "7" && !text.contains("hunter2"), "{text}");
}

#[test]
fn a_node_with_the_translated_settings_accepts_the_import_and_has_lokis_limits_afterwards() {
    let loki = Loki::new(
        r#"auth_enabled: false
server: {http_tls_config: {cert_file: missing.pem}}
compactor: {retention_enabled: true}
limits_config:
  retention_stream: [{selector: invalid, period: 48h}]
  reject_old_samples: true
  enforced_labels: [team]
  required_labels: [team]
  minimum_labels_number: 3
  max_query_lookback: 24h
  max_query_length: 1h
  max_query_range: 1h
  max_query_bytes_read: 1
  max_querier_bytes_read: 1B
  max_chunks_per_query: 1
  cardinality_limit: 1
  blocked_queries: [{pattern: "a\nb"}, {pattern: ".*", regex: true}]
"#,
    );
    loki.store.chunk(&chunk("fake", "web", 30));
    loki.store.chunk(&chunk("fake", "db", 9));
    let nowhere = Client::new(proxy(Arc::default()).trim_start_matches("http://"));
    let text = loki.import(&nowhere, &["--settings"], 0, &["not adopted: server.http_listen_address"]);
    let file = loki.dir.path().join("from-loki.toml");
    write(&file, &text);
    printed(&Command::new(GRAPEVINE).env_clear().args(["config", "check"]).arg(&file).output().unwrap());
    let node = loki.serve().with(format!("--config={}", file.display())).start();
    loki.import(&node, &[], 0, &["39 39"]);

    printed(
        &Command::new("sh")
            .args(["-c", &commands("loki", "sed -i")])
            .current_dir(loki.dir.path())
            .output()
            .unwrap(),
    );
    let limits =
        grapevine_base::config::Config::load(&std::fs::read_to_string(file).unwrap(), [], []).unwrap().limits;
    assert_eq!(
        (limits.reject_old_samples, limits.max_query_lookback.nanos(), limits.blocked_queries.len()),
        (true, DAY, 2)
    );

    let conflicting = Loki::new("limits_config: {max_line_size: 2, max_line_size_truncate_identifier: long}");
    conflicting.import(&nowhere, &["--settings"], 2, &["is longer than `max_line_size`"]);
}

#[test]
fn a_bucket_with_a_private_ca_is_read_with_the_tls_settings_of_either_client() {
    let Some(s3) = S3::start() else { return };
    let loki = Loki::new("");
    let location =
        format!("location / {{ proxy_pass {}; proxy_set_header Host $http_host; }}", s3.endpoint());
    let Some((_nginx, port)) = nginx(loki.dir.path(), &location) else { return };
    Writer { root: s3.bucket(), delimiter: Some(b':') }.chunk(&chunk("fake", "web", 30));
    let node = loki.serve().start();
    let access = format!("endpoint: '127.0.0.1:{port}', access_key_id: {KEY}, secret_access_key: {SECRET}");
    let older = |tls: &str| format!("s3: {{bucketnames: logs, {access}, http_config: {{{tls}}}}}");
    let thanos =
        |tls: &str| format!("object_store: {{s3: {{bucket_name: logs, {access}, http: {{{tls}}}}}}}");
    for (storage, code, text) in [
        (older("insecure_skip_verify: false"), 1, "TLS handshake failed"),
        (older("ca_file: missing.pem"), 2, "--path-map"),
        (older("ca_file: ca.pem"), 0, "30 30"),
        (older("ca_file: cert.pem"), 0, "30 30"),
        (thanos("tls_ca_path: ca.pem"), 0, "30 30"),
        (older("insecure_skip_verify: true"), 0, "is not verified"),
        (thanos("insecure_skip_verify: true"), 0, "is not verified"),
    ] {
        write(
            &loki.dir.path().join("loki.yaml"),
            format!("schema_config: {{configs: [{{object_store: s3}}]}}\ncommon: {{storage: {{{storage}}}}}"),
        );
        loki.import(&node, &[], code, &[text]);
    }
}

#[test]
fn the_encryption_and_the_storage_class_of_the_bucket_are_translated() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("loki.yaml");

    for (storage, expected) in [
        ("aws: {sse: {type: SSE-KMS, kms_key_id: k}}", "sse = \"SSE-KMS\"\nsse_kms_key_id = \"k\""),
        ("aws: {sse_encryption: true}", "sse = \"SSE-S3\""),
        ("object_store: {s3: {storage_class: STANDARD_IA}}", "storage_class = \"STANDARD_IA\""),
        ("aws: {storage_class: GLACIER}", "cannot be read"),
    ] {
        let schema =
            "schema_config: {configs: [{from: 2020-01-01, store: tsdb, object_store: s3, schema: v13}]}";
        let bucket = "s3: {bucketnames: l, bucket_name: l, endpoint: 'http://127.0.0.1:1', \
                      access_key_id: a, secret_access_key: b}";
        let common = format!("common: {{storage: {{{bucket}, object_store: {{{bucket}}}}}}}");
        write(&file, format!("{schema}\n{common}\nstorage_config: {{{storage}}}"));
        let text = printed(
            &Command::new(GRAPEVINE).args(["import", "loki", "--settings"]).arg(&file).output().unwrap(),
        );

        assert!(text.contains(expected), "{text}");
        grapevine_base::config::Config::load(&text, [], []).unwrap();
    }
}
