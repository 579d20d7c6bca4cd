//! Checks the configurations of `shippers.md` against a node made by `grapevine setup`, without the shippers themselves.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::Regex;
use serde_json::{Value, json};
use tempfile::TempDir;
use url::{Position, Url};

use super::examples::commands;
use crate::harness::client::Client;
use crate::harness::cluster::{grapevine, printed};
use crate::harness::containers::Running;
use crate::harness::daemon::{Daemon, free_port};
use crate::harness::http::Request;
use crate::harness::node::GRAPEVINE;
use crate::harness::until;

const PUSH: &str = "/loki/api/v1/push";

/// What a shipper sends.
#[derive(Clone, Copy)]
enum Protocol {
    Loki,
    JsonLines,
    Otlp,
    Elasticsearch,
    Splunk,
}

struct Recipe {
    /// A text that identifies its block.
    name: &'static str,
    language: &'static str,
    protocol: Protocol,
    /// What the shipper appends to the configured URL.
    path: &'static str,
    /// The setting with which it survives an outage. It is empty if the defaults suffice.
    outage: &'static str,
}

const fn recipe(
    name: &'static str,
    language: &'static str,
    protocol: Protocol,
    path: &'static str,
    outage: &'static str,
) -> Recipe {
    Recipe { name, language, protocol, path, outage }
}

const RECIPES: [Recipe; 10] = [
    recipe("loki.write", "alloy", Protocol::Loki, "", "max_backoff_retries = 0"),
    recipe("scrape_configs", "yaml", Protocol::Loki, "", "max_retries: 0"),
    recipe("[OUTPUT]", "ini", Protocol::Loki, PUSH, "retry_limit no_limits"),
    recipe("type: loki", "yaml", Protocol::Loki, PUSH, "when_full: block"),
    recipe("openwec", "yaml", Protocol::JsonLines, "", "when_full: block"),
    recipe("otlp_http", "yaml", Protocol::Otlp, "/v1/logs", "max_elapsed_time: 0s"),
    recipe("filebeat", "yaml", Protocol::Elasticsearch, "/_bulk", ""),
    recipe("logstash", "text", Protocol::Elasticsearch, "/_bulk", ""),
    recipe(
        "splunk-url",
        "json",
        Protocol::Splunk,
        "/services/collector/event/1.0",
        r#"connection": "false""#,
    ),
    recipe("loki-url", "json", Protocol::Loki, "", r#""loki-retries": "0""#),
];

impl Protocol {
    /// A request with one line of the service `shop` on the host `web-1`.
    fn body(self, line: &str) -> String {
        let now: String = jiff::Timestamp::now().as_nanosecond().to_string();
        let document: Value =
            json!({"message": line, "service": {"name": "shop"}, "host": {"name": "web-1"}});
        let attribute = |key: &str, value: &str| json!({"key": key, "value": {"stringValue": value}});

        match self {
            Protocol::Loki => {
                json!({"streams": [{"stream": {"service_name": "shop", "host": "web-1"}, "values": [[now, line]]}]})
                    .to_string()
            }
            Protocol::JsonLines => document.to_string(),
            Protocol::Otlp => json!({"resourceLogs": [{
                "resource": {"attributes": [attribute("service.name", "shop"), attribute("host", "web-1")]},
                "scopeLogs": [{"logRecords": [{"observedTimeUnixNano": now, "body": {"stringValue": line}}]}],
            }]})
            .to_string(),
            Protocol::Elasticsearch => format!("{}\n{document}\n", json!({"create": {"_index": "logs"}})),
            Protocol::Splunk => json!({"event": {"line": line}, "host": "web-1", "sourcetype": "shop"}).to_string(),
        }
    }
}

/// The files of a node made by `setup`, with the token of the manual's user `senders`.
struct Server {
    dir: TempDir,
    port: u16,
    token: String,
}

impl Server {
    fn set_up() -> Self {
        let mut server: Server =
            Server { dir: TempDir::new().unwrap(), port: free_port(), token: String::new() };
        printed(&grapevine(&["setup", "--data-dir", &server.path(""), "--listen", &server.address()]));

        let users: String = server.path("config/users.toml");
        server.token =
            printed(&grapevine(&["user", "token", "senders", "--permission", "push", "--file", &users]));
        server
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn anonymous(&self) -> Client {
        Client::new(&self.address()).trusting(Some(PathBuf::from(self.path("config/tls/ca.pem"))))
    }

    fn start(&self) -> Daemon {
        let config: String = self.path("config/grapevine.toml");
        let node: Daemon =
            Daemon::start(Command::new(GRAPEVINE).args(["serve", "--config", &config]), self.port);

        until("a ready node", || (self.anonymous().get("/ready").status == 200).then_some(()));
        node
    }

    /// The lines of the service `shop` on the host `web-1`, oldest first.
    fn lines(&self) -> Vec<String> {
        let token: String = std::fs::read_to_string(self.path("config/client.token")).unwrap();
        let root: Client = self.anonymous().user(token.trim());
        let found: String =
            printed(&root.run(&["query", "--forward", "--output", "raw", "service:shop", "host:web-1"]));

        found.lines().map(str::to_owned).collect()
    }
}

/// The URL in a configuration whose spaces have been collapsed. Fluent Bit has its parts in separate settings.
fn url_in(config: &str) -> Url {
    let config: String =
        config.replace("host logs.example.net port 3100 tls on", "https://logs.example.net:3100");
    let pattern: Regex = Regex::new(r#"https://[^ "]+"#).unwrap();

    pattern.find(&config).expect(&config).as_str().parse().unwrap()
}

/// The `Authorization` header that the settings of a configuration produce.
fn authorization_in(config: &str, token: &str) -> String {
    let find =
        |pattern: &str| Some(Regex::new(pattern).unwrap().captures(config)?[1].replace("TOKEN", token));

    find(r#"api_key\W+(\w+:TOKEN)""#)
        .map(|key| format!("ApiKey {}", STANDARD.encode(key)))
        .or_else(|| find(r"https://(\w+:TOKEN)@").map(|login| format!("Basic {}", STANDARD.encode(login))))
        .or_else(|| find(r"splunk-token\W+(TOKEN)").map(|token| format!("Splunk {token}")))
        .or_else(|| {
            find(r"(?:bearer_token|bearer, token|Bearer)\W+(TOKEN)").map(|token| format!("Bearer {token}"))
        })
        .expect(config)
}

#[test]
fn each_configuration_has_retries_and_an_address_and_login_that_the_node_accepts() {
    let server: Server = Server::set_up();
    let _node: Daemon = server.start();

    for recipe in &RECIPES {
        let text: String = commands("shippers", recipe.name);
        match recipe.language {
            "yaml" => assert!(grapevine_pipeline::yaml::read(&text).is_ok(), "{text}"),
            "json" => assert!(serde_json::from_str::<Value>(&text).is_ok(), "{text}"),
            _ => assert_eq!(text.matches(['{', '[']).count(), text.matches(['}', ']']).count(), "{text}"),
        }

        let config: String = text.split_whitespace().collect::<Vec<&str>>().join(" ");
        let url: Url = url_in(&config);
        assert_eq!((url.host_str(), url.port()), (Some("logs.example.net"), Some(3100)), "{text}");
        assert!(config.contains("/grapevine-ca.pem") && config.contains(recipe.outage), "{text}");

        let target: String = [url[Position::BeforePath..].trim_end_matches('/'), recipe.path].concat();
        let request: Request = Request::post(target, recipe.protocol.body(recipe.name))
            .header("Content-Type", "application/json")
            .header("Authorization", &authorization_in(&config, &server.token));
        let status: u16 = server.anonymous().send(request).unwrap().status;
        assert!(matches!(status, 200 | 204), "{status}: {text}");
    }

    assert_eq!(server.lines(), RECIPES.map(|recipe| recipe.name));
}

#[test]
fn the_agent_delivers_with_the_configuration_for_promtail_once_the_node_is_up() {
    let server: Server = Server::set_up();
    let config: String = commands("shippers", "scrape_configs")
        .replace("/var/lib/promtail/", &server.path(""))
        .replace("/var/log/shop/", &server.path(""))
        .replace("/etc/ssl/grapevine-ca.pem", &server.path("config/tls/ca.pem"))
        .replace("logs.example.net:3100", &server.address())
        .replace("TOKEN", &server.token);
    std::fs::write(server.path("promtail.yml"), config).unwrap();
    std::fs::write(server.path("orders.log"), "order paid\n").unwrap();

    let mut agent: Command = Command::new(GRAPEVINE);
    agent.args(["agent", "-config.file", &server.path("promtail.yml")]).stderr(Stdio::null());
    let _agent: Running = Running(agent.spawn().unwrap());
    let _node: Daemon = server.start();

    until("the line", || (server.lines() == ["order paid"]).then_some(()));
}
