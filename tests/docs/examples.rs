//! Runs the commands of the README and the manual as written.
//!
//! A comment before each fenced block says how it is tested:
//!
//! - `run`: run it while a node serves the directory `data`.
//! - `run: node stopped`: run it on the same directory without a node.
//! - `run: until printed`: repeat it until it prints the lines of the next block.
//! - `run: first command may fail`: like `run`, but the first command may exit with 1.
//! - `printed`: the earlier commands must have printed these lines. A leading `…` stands for any text.
//! - `query`: run this LogQL query. Its comments must be the whole result.
//! - `file: PATH`: write it to this file.
//! - `node`: it starts the node for the following blocks.
//! - `node: COMMAND`: it starts the node's systemd service, so only parse it, and start this command instead.
//! - `config`: it must be a valid configuration.
//! - `syntax: KIND -- REASON`: only parse it here.
//! - `not run: REASON`: skip it.
//!
//! A comment `<!-- setup: COMMAND -->` on a line of its own runs a command that readers do not see. Use it for everything that
//! only the test needs, because readers copy the blocks to their servers.
//!
//! Paths below `/etc` and `/var` are moved to a temporary directory, and addresses become that of the test's node.
//! The `operator` module runs the commands that need a booted machine.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::harness::until;

const GRAPEVINE: &str = env!("CARGO_BIN_EXE_grapevine");
/// The node's address in the documents.
const ADDRESS: &str = "127.0.0.1:3100";
/// The node of a page that does not start its own.
const SERVE: &str = "grapevine serve --data-dir=data";
/// A shell function that runs a command, and accepts the exit codes 0 and 1.
const MAY_FAIL: &str = r#"may_fail() { "$@" || [ $? = 1 ]; }"#;

/// A document for users.
struct Page {
    name: String,
    blocks: Vec<Block>,
}

/// A fenced block and the marker comment before it.
struct Block {
    /// The hidden commands that run before it.
    setup: String,
    mark: String,
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The names of the manual's pages.
fn topics() -> Vec<String> {
    let files = std::fs::read_dir(root().join("node/manual")).unwrap();
    let mut names: Vec<String> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names.iter().map(|name| name.strip_suffix(".md").expect(name).to_owned()).collect()
}

fn manual_page(topic: &str) -> String {
    std::fs::read_to_string(root().join(format!("node/manual/{topic}.md"))).unwrap()
}

fn pages() -> Vec<Page> {
    let manual = topics().into_iter().map(|topic| format!("node/manual/{topic}.md"));
    let names = ["README.md".to_owned()].into_iter().chain(manual);
    names
        .map(|name| Page { blocks: blocks(&std::fs::read_to_string(root().join(&name)).unwrap()), name })
        .collect()
}

/// The changelog and the documents for contributors: the Markdown files in the root and in each crate's folder.
fn other_documents() -> Vec<String> {
    let entries = |folder: &Path| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let is_crate = |folder: &PathBuf| folder.join("Cargo.toml").exists();
    let crates = entries(&root()).chain(entries(&root().join("node"))).filter(is_crate);

    let mut names: Vec<String> = Vec::new();
    for folder in crates.chain([root()]) {
        assert!(folder.join("README.md").exists(), "{} has no README", folder.display());

        let documents = entries(&folder).filter(|path| path.extension().is_some_and(|end| end == "md"));
        names.extend(documents.map(|path| path.strip_prefix(root()).unwrap().display().to_string()));
    }
    names
}

/// The first block of a manual page that contains `with`.
pub fn commands(topic: &str, with: &str) -> String {
    blocks(&manual_page(topic))
        .into_iter()
        .map(|block| block.text)
        .find(|text| text.contains(with))
        .expect(with)
}

fn blocks(text: &str) -> Vec<Block> {
    let mut lines = text.lines();
    let mut blocks = Vec::new();
    let mut mark = String::new();
    let mut setup = String::new();

    while let Some(line) = lines.next() {
        if let Some(comment) = line.strip_prefix("<!-- ").and_then(|rest| rest.strip_suffix(" -->")) {
            match comment.strip_prefix("setup: ") {
                Some(command) => setup += &format!("{command}\n"),
                None => mark = comment.to_owned(),
            }
        } else if let Some(language) = line.strip_prefix("```") {
            let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            let mark = std::mem::take(&mut mark);
            let setup = std::mem::take(&mut setup);
            blocks.push(Block { setup, mark, language: language.to_owned(), text: text.join("\n") + "\n" });
        }
    }

    assert_eq!(setup, "", "no block follows these commands");
    blocks
}

/// A process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The directory and the processes with which one page's commands run.
struct Sandbox {
    agents: Vec<Process>,
    node: Option<Process>,
    address: String,
    dir: TempDir,
}

impl Sandbox {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        std::fs::create_dir_all(dir.path().join("var/log")).unwrap();
        Sandbox { agents: Vec::new(), node: None, address: ADDRESS.to_owned(), dir }
    }

    /// Replaces the addresses and system paths of the documents with those of the sandbox.
    fn localize(&self, text: &str) -> String {
        let dir = self.dir.path().display();
        text.replace(ADDRESS, &self.address)
            .replace("logs.example.net:3100", &self.address.replace("127.0.0.1", "localhost"))
            .replace("logs.example.net", "localhost")
            .replace("/var/", &format!("{dir}/var/"))
            .replace("/etc/", &format!("{dir}/etc/"))
            .replace("journal: {", &format!("journal: {{path: {dir}, "))
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.dir.path().join(self.localize(path));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, self.localize(text)).unwrap();
    }

    fn bash(&self, options: &[&str], text: &str) -> Command {
        let bin = Path::new(GRAPEVINE).parent().unwrap().display().to_string();
        let path = format!("{bin}:{}", std::env::var("PATH").unwrap());
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail"]).args(options).arg("-c").arg(self.localize(text));
        command.env("PATH", path).env("GRAPEVINE_ADDR", format!("http://{}", self.address));
        command.current_dir(self.dir.path()).stdin(Stdio::null());
        command
    }

    /// Runs commands that must succeed, and returns their output.
    fn shell(&self, options: &[&str], text: &str) -> String {
        let output = self.bash(options, text).output().unwrap();
        assert!(output.status.success(), "{text}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Repeats commands until they succeed and print the expected lines.
    fn repeat_until(&self, text: &str, expected: &str) -> String {
        until(expected, || {
            let output = self.bash(&[], text).output().unwrap();
            let printed = String::from_utf8(output.stdout).unwrap();
            (output.status.success() && missing_line(expected, &printed).is_none()).then_some(printed)
        })
    }

    /// Starts a node on a free port, unless one is running.
    fn start_node(&mut self, text: &str) {
        if self.node.is_some() {
            return;
        }
        let mut command = self.bash(&[], &format!("exec {text}"));
        command.env("GRAPEVINE_HTTP_LISTEN", "127.0.0.1:0").stderr(Stdio::piped());
        let node = self.node.insert(Process(command.spawn().unwrap()));
        let log = BufReader::new(node.0.stderr.take().unwrap());
        let (found, address) = std::sync::mpsc::channel();
        // Keep reading to the end, because a full pipe would block the node.
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                let address = line.split("address=").nth(1).and_then(|rest| rest.split_whitespace().next());
                if let Some(address) = address {
                    let _ = found.send(address.to_owned());
                }
            }
        });
        self.address = address.recv().expect("the node logs its address before it exits");
    }

    fn start_agent(&mut self, flags: &str) {
        let mut command = self.bash(&[], &format!("exec grapevine agent {flags}"));
        self.agents.push(Process(command.stderr(Stdio::null()).spawn().unwrap()));
    }

    /// Returns the lines of a log query, or the sorted series of a metric query as `{LABELS} VALUE`.
    fn query(&self, query: &str) -> Vec<String> {
        let command = format!("grapevine query --output raw '{query}'");
        if query.starts_with('{') {
            return self.shell(&[], &command).lines().map(str::to_owned).collect();
        }
        let result: Vec<Value> =
            serde_json::from_str(&self.shell(&[], &format!("{command} --instant"))).unwrap();
        let mut rows: Vec<String> = Vec::new();
        for series in result {
            let labels = series["metric"].as_object().unwrap();
            let labels: Vec<String> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
            rows.push(format!("{{{}}} {}", labels.join(", "), series["value"][1].as_str().unwrap()));
        }
        rows.sort();
        rows
    }
}

/// The first expected line that was not printed.
fn missing_line<'a>(expected: &'a str, printed: &str) -> Option<&'a str> {
    expected.lines().find(|line| match line.strip_prefix('…') {
        Some(end) => !printed.lines().any(|found| found.ends_with(end)),
        None => !printed.lines().any(|found| found == *line),
    })
}

/// Handles each block of a page as its marker says, and returns the output.
fn follow(page: &Page) -> String {
    let (mut sandbox, mut printed) = (Sandbox::new(), String::new());
    for (index, Block { setup, mark, text, .. }) in page.blocks.iter().enumerate() {
        let action = mark.split(" -- ").next().unwrap();
        if action == "run: node stopped" {
            sandbox.node = None;
        }
        if !setup.is_empty() {
            sandbox.shell(&[], setup);
        }

        match action.split_once(": ").unwrap_or((action, "")) {
            ("run", "") => {
                sandbox.start_node(SERVE);
                printed += &sandbox.shell(&[], text);
            }
            ("run", "first command may fail") => {
                sandbox.start_node(SERVE);
                printed += &sandbox.shell(&[], &format!("{MAY_FAIL}\nmay_fail {text}"));
            }
            ("run", "node stopped") => printed += &sandbox.shell(&[], text),
            ("run", "until printed") => printed += &sandbox.repeat_until(text, &page.blocks[index + 1].text),
            ("printed", "") => {
                assert_eq!(missing_line(text, &printed), None, "{}: it is not in\n{printed}", page.name);
            }
            ("query", "") => {
                let expected: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# ")).collect();
                let rows = sandbox.query(text);
                assert_eq!(rows, expected, "{}: {text}", page.name);
                printed.extend(rows.into_iter().map(|row| row + "\n"));
            }
            ("file", path) => sandbox.write(path, text),
            ("node", "") => sandbox.start_node(text),
            ("node", command) => {
                sandbox.shell(&["-n"], text);
                sandbox.start_node(command);
            }
            ("syntax", "sh") => drop(sandbox.shell(&["-n"], text)),
            ("syntax", "toml") => drop(text.parse::<toml::Table>().expect(text)),
            ("config", "") => drop(grapevine_base::config::Config::load(text, [], []).expect(text)),
            _ => assert!(mark.starts_with("not run: "), "unknown mark `{mark}`"),
        }
    }
    printed
}

/// The text of a document without its fenced blocks.
fn prose(document: &str) -> String {
    document.split("\n```").step_by(2).collect()
}

/// The targets of a document's links, in order.
fn links(document: &str) -> Vec<String> {
    let text = prose(document);
    text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0.to_owned())).collect()
}

/// The anchor that GitHub and the web UI give to a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

#[test]
fn every_block_says_what_becomes_of_it() {
    for page in pages() {
        for block in page.blocks {
            let (mark, language) = (block.mark.as_str(), block.language.as_str());
            let reason =
                mark.strip_prefix("not run: ").or_else(|| mark.split_once(" -- ").map(|(_, why)| why));
            let kind = mark.split(": ").next().unwrap();
            let plain = ["run", "printed", "query", "file", "node", "config"].contains(&kind);
            let is_said = plain || reason.is_some_and(|why| why.len() > 5);
            assert!(is_said, "{}: `{mark}`:\n{}", page.name, block.text);
            assert!(!language.is_empty(), "{}: name the language of:\n{}", page.name, block.text);
        }
    }
}

#[test]
fn no_example_deletes_files_or_overwrites_a_configuration_for_the_sake_of_its_test() {
    for page in pages() {
        for block in page.blocks.iter().filter(|block| block.mark.starts_with("run")) {
            let deletes = block.text.split_whitespace().any(|word| word == "rm");
            assert!(!deletes && !block.text.contains("> grapevine.toml"), "{}:\n{}", page.name, block.text);
        }
    }
}

#[test]
fn a_setup_command_runs_before_its_block() {
    let text = "<!-- setup: echo prepared > file -->\n<!-- run: node stopped -->\n```sh\ncat file\n```\n";

    assert_eq!(follow(&Page { name: String::new(), blocks: blocks(text) }), "prepared\n");
}

#[test]
fn the_documents_commands_do_what_they_say() {
    for page in pages() {
        let printed = follow(&page);
        let runs = page.blocks.iter().any(|block| block.mark.starts_with("run"));
        assert!(!runs || !printed.is_empty(), "{}: its commands print something", page.name);
    }
}

#[test]
fn the_recipes_store_fields_timestamps_and_whole_stack_traces() {
    let mut sandbox = Sandbox::new();
    sandbox.start_node(SERVE);
    sandbox.write(
        "/var/log/nginx/access.log",
        "10.0.0.1 - - [31/Jan/2025:12:00:00 +0100] \"GET /pay?id=7 HTTP/1.1\" 502 157 \"-\" \"curl/8\"\n\
         ::1 - - [31/Jan/2025:12:00:01 +0100] \"\\x16\\x03\" 400 0 \"-\" \"-\"\n",
    );
    let error =
        "2025-01-31T12:00:00.123+01:00 ERROR failed\njava.io.IOException\n\tat Pool.get(Pool.java:7)\n";
    sandbox.write("/var/opt/orders/app.log", &format!("{error}2025-01-31T11:00:01.000Z  INFO recovered\n"));
    sandbox.write("agent.yml", &commands("agent", "job_name: nginx"));
    sandbox.write("agent.yml.d/orders.yml", &commands("recipes", "job_name: orders"));
    sandbox.start_agent("-config.file=agent.yml");

    let fields = r#"{app="nginx"} | __fields__="*" | line_format "{{.client_ip}},{{.method}},{{.path}},{{.status}},{{.size}}""#;
    let flags = "--from 2025-01-31T11:00:00Z --to 2025-01-31T11:00:02Z --forward --output raw";
    for (query, expected) in [
        (fields, "10.0.0.1,GET,/pay,502,157\n::1,,,400,0\n"),
        (r#"{app="orders"} | __search__="level:error""#, error),
    ] {
        assert_eq!(sandbox.repeat_until(&format!("grapevine query {flags} '{query}'"), expected), expected);
    }
}

#[test]
fn every_page_of_the_manual_is_in_the_program() {
    let sandbox = Sandbox::new();
    let overview = sandbox.shell(&[], "grapevine help --all");
    for topic in topics() {
        assert!(overview.split_whitespace().any(|word| word == topic), "{topic}: {overview}");
        let shown = sandbox.shell(&[], &format!("grapevine help {topic}"));
        assert!(shown.contains(manual_page(&topic).lines().next().unwrap()), "{topic}: {shown}");
        assert!(!shown.contains("<a id=") && !shown.contains(".png)"), "{topic}: {shown}");
    }
    assert_eq!(sandbox.shell(&[], "grapevine help ui"), sandbox.shell(&[], "grapevine help page"));
}

#[test]
fn the_contents_and_the_readme_list_every_page_in_the_same_parts() {
    let readme = std::fs::read_to_string(root().join("README.md")).unwrap().replace("node/manual/", "");
    let contents = manual_page("contents");
    let mut listed = links(&contents);
    listed.push("contents.md".to_owned());
    listed.sort();
    assert_eq!(listed, topics().iter().map(|topic| format!("{topic}.md")).collect::<Vec<String>>());
    assert!(readme.contains("](contents.md)"));
    for part in contents.split("\n## ").skip(1) {
        let start = format!("| {} |", part.lines().next().unwrap());
        let row = readme.lines().find(|line| line.starts_with(&start)).expect(&start);
        assert_eq!(links(row), links(part));
    }
}

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    for name in pages().into_iter().map(|page| page.name).chain(other_documents()) {
        let path = root().join(&name);
        for link in
            links(&std::fs::read_to_string(&path).unwrap()).iter().filter(|link| !link.contains("://"))
        {
            let (file, heading) = link.split_once('#').unwrap_or((link.as_str(), ""));
            let target = if file.is_empty() { path.clone() } else { path.parent().unwrap().join(file) };
            assert!(target.exists(), "{name}: {link}");
            if !heading.is_empty() {
                let text = prose(&std::fs::read_to_string(target).unwrap());
                let is_heading = text.lines().any(|line| line.starts_with('#') && anchor(line) == heading);
                assert!(is_heading, "{name}: {link}");
            }
        }
    }
}

#[test]
fn the_manual_and_the_program_agree_on_exit_codes() {
    let page = manual_page("cli");
    for line in grapevine::cli::exit::HELP.lines().skip(1) {
        let (code, meaning) = line.trim().split_once("  ").unwrap();
        assert!(page.contains(&format!("| {code} | {meaning} |")), "{line}");
    }
}
