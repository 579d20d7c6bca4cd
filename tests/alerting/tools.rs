//! The tools around alerting: `amtool`, `config check`, rule file reloads, and commands on a terminal.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::SystemTime;

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::cluster::{grapevine, printed};
use crate::harness::daemon::Listener;
use crate::harness::node::{GRAPEVINE, Serve};
use crate::harness::push::{Form, Push};
use crate::harness::tools::tool;
use crate::harness::until;

/// Replaces a file, always with the same modification time.
fn write(dir: &Path, name: &str, text: &str) -> String {
    let (path, new) = (dir.join(name), dir.join("new"));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&new, text).unwrap();
    std::fs::File::open(&new).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    std::fs::rename(new, &path).unwrap();
    path.display().to_string()
}

fn rule_file(rules: &str) -> String {
    format!("groups: [{{name: g, interval: 1s, rules: [{rules}]}}]")
}

#[test]
fn amtool_filters_alerts_and_silences() {
    let Some(amtool) = tool("debian/usr/bin/amtool") else { return };
    let (dir, hook) = (TempDir::new().unwrap(), Listener::start());
    let rules = "{alert: A, expr: vector(1), labels: {severity: info}}, {alert: B, expr: vector(1)}";
    write(dir.path(), "rules/a.yml", &rule_file(rules));
    let receivers =
        format!("[receivers.ops]\nwebhook = '{}'\nmatchers = 'severity!=\"info\"'\n", hook.url("/ops"));
    let node = Serve::on(&dir.path().join("data"))
        .set("rules.directory", &dir.path().join("rules").display().to_string())
        .set("rules.receivers", &write(dir.path(), "receivers.toml", &receivers))
        .set("rules.alertmanager_url", &hook.url(""))
        .start();
    let run = |arguments: &str| {
        let url = format!("--alertmanager.url={}/alertmanager", node.url());
        printed(&Command::new(&amtool).arg(url).args(arguments.split(' ')).output().unwrap())
    };
    let alerts = |arguments: &str| -> Vec<Value> {
        serde_json::from_str(&run(format!("-o json alert query {arguments}").trim_end())).unwrap()
    };
    let names = |arguments: &str| {
        let alerts = alerts(arguments);
        let mut names: Vec<&str> =
            alerts.iter().map(|a| a["labels"]["alertname"].as_str().unwrap()).collect();
        names.sort_unstable();
        names.concat()
    };
    until("both alerts", || (names("") == "AB").then_some(()));
    assert!(run("alert query").contains("active"));
    let filtered = ["A", "severity!=info", "alertname=~A|B severity=info", "-r o.*", "-r o"].map(names);
    assert_eq!(filtered, ["A", "B", "A", "B", ""]);

    let [a, b] = ["A", "B"].map(|name| run(&format!("silence add -a test -c test alertname={name}")));
    assert_eq!(run("silence query -q alertname=A"), a);
    assert_eq!(run("silence query -q alertname=A severity=info"), "");
    run(&format!("silence expire {b}"));
    assert_eq!([names(""), names("--silenced")], ["B", "A"]);
    assert_eq!(alerts("--silenced")[0]["status"]["silencedBy"][0], *a);

    let tested = printed(&grapevine(&["alert", "test", "--addr", &node.url()]));
    assert!(tested.starts_with("ops: sent\n") && tested.matches(": sent").count() == 2, "{tested}");
    assert_eq!(printed(&grapevine(&["alert", "test", "--addr", &node.url(), "ops"])), "ops: sent");
}

#[test]
fn config_check_names_each_invalid_rule_file_and_the_log_level() {
    let dir = TempDir::new().unwrap();
    let check = |level: &str| {
        let root = dir.path().display();
        let text =
            format!("data_dir = '{root}/data'\nlog.level = '{level}'\nrules.directory = '{root}/rules'\n");
        let output = grapevine(&["config", "check", &write(dir.path(), "grapevine.toml", &text)]);
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    };
    write(dir.path(), "rules/a.yml", &rule_file("{alert: A, expr: 'app:lines > 1'}"));
    write(dir.path(), "rules/b.yml", &rule_file("{record: 'app:lines', expr: vector(1)}"));
    assert_eq!(check("warning"), (0, String::new()));
    write(dir.path(), "rules/yaml.yml", "groups: [");
    write(dir.path(), "rules/logql.yml", &rule_file("{alert: A, expr: 'sum(('}"));
    write(
        dir.path(),
        "rules/template.yml",
        &rule_file("{alert: A, expr: vector(1), annotations: {a: '{{ x'}}"),
    );
    write(dir.path(), "rules/fake/a.yml", &rule_file("{alert: A, expr: vector(1)}"));
    let (code, errors) = check("verbose");
    assert_eq!((code, errors.lines().count()), (2, 5), "{errors}");
    for name in ["yaml.yml", "logql.yml", "template.yml", "fake/a.yml", "log.level"] {
        assert!(errors.contains(name), "{name}: {errors}");
    }
}

#[test]
fn a_node_logs_despite_an_unknown_level_and_reloads_a_file_of_the_same_size_and_time() {
    let dir = TempDir::new().unwrap();
    let save =
        |n: u8| write(dir.path(), "rules/a.yml", &rule_file(&format!("{{record: a, expr: vector({n})}}")));
    save(1);
    let node = Serve::on(&dir.path().join("data"))
        .set("rules.directory", &dir.path().join("rules").display().to_string())
        .set("log.level", "verbose")
        .listing("invalid log level")
        .start();
    node.says("invalid log level");
    let has = |expr: &str| node.get("/loki/api/v1/rules").text().contains(expr).then_some(());
    until("the first rule", || has("vector(1)"));
    save(2);
    node.hang_up();
    until("the second rule", || has("vector(2)"));
}

#[test]
fn a_terminal_gets_colors_but_no_other_control_sequences_and_a_pipe_gets_every_byte() {
    const HOSTILE: &str = "\x1b]0;title\x07\x1b[2J\u{9b}2J\u{202e}\r\nforged";
    let dir = TempDir::new().unwrap();
    let node = Serve::on(&dir.path().join("data")).start();
    let line = format!("\x1b[31mred\x1b[8m{HOSTILE}");
    let lines = vec![(node.now_ns() - 120_000_000_000, line.clone())];
    node.push(Form::Json, &[Push::new([("app", "a"), ("user", HOSTILE)], lines)]);
    let rules = rule_file(r#"{alert: A, expr: 'count_over_time({app="a"}[5m]) > 0'}"#);
    write(dir.path(), "a.yml", &rules);
    let on_terminal = |command: &str| {
        let mut script = Command::new("script");
        script.args(["-qc", command, "/dev/null"]).current_dir(dir.path()).stdin(Stdio::null());
        script.env("SHELL", "/bin/sh").env("G", GRAPEVINE).env("GRAPEVINE_ADDR", node.url());
        let shown = printed(&script.output().unwrap()).replace("\r\n", "\n");
        assert!(shown.contains("forged") && !shown.contains("\nforged"), "{command}: {shown:?}");
        for sequence in ["\x1b]", "\x07", "\x1b[2J", "\x1b[8m", "\u{9b}", "\u{202e}", "\r"] {
            assert!(!shown.contains(sequence), "{command}: {shown:?}");
        }
        shown
    };
    for command in [
        r#""$G" query -o jsonl '{app="a"}'"#,
        r#""$G" query --instant 'count_over_time({app="a"}[5m])'"#,
        r#""$G" labels user"#,
        r#""$G" series"#,
        r#""$G" rules test --since 10m a.yml"#,
    ] {
        on_terminal(command);
    }
    for command in [r#""$G" query '{app="a"}'"#, r#""$G" query -o raw '{app="a"}'"#] {
        // A busy host would add notes about the progress.
        let shown = on_terminal(&format!("{command} 2>/dev/null"));
        assert!(
            shown.contains("\x1b[31mred") && shown.contains("forged\x1b[0m") && shown.ends_with("\x1b[0m"),
            "{shown:?}"
        );
    }
    let table = on_terminal(r#""$G" query 'sum by (user) (count_over_time({app="a"}[5m]))'"#);
    assert!(table.lines().any(|row| row.split_whitespace().eq(["user", "TIME", "VALUE"])), "{table}");
    let piped = grapevine(&["query", "--addr", &node.url(), "-o", "raw", r#"{app="a"}"#]);
    assert_eq!(piped.stdout, format!("{line}\n").as_bytes());
    assert_eq!(printed(&grapevine(&["labels", "--addr", &node.url(), "user"])), HOSTILE);
}
