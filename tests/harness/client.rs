//! A test client for Loki's API, with typed methods for results and raw methods for error responses.

use std::path::PathBuf;
use std::process::{Command, Output};

use super::answers::Lines;
use super::http::{Answer, Request};
use super::net::Namespace;
use super::node::GRAPEVINE;
use super::push::{Form, Push, request};

/// The parameters of a log query.
#[derive(Clone, Debug)]
pub struct Query {
    pub query: String,
    pub start: i64,
    pub end: i64,
    pub limit: usize,
    pub direction: &'static str,
}

/// The query limit, which is higher than the number of lines that any test pushes.
pub const LIMIT: usize = 1_000_000;

/// A client of one node and one tenant.
#[derive(Clone, Debug)]
pub struct Client {
    address: String,
    tenant: String,
    /// The client's network namespace, if it differs from that of the tests.
    place: Option<Namespace>,
    bearer_token: Option<String>,
    /// The CA of a node that serves HTTPS.
    ca_file: Option<PathBuf>,
}

/// A path with parameters.
pub fn target(path: &str, parameters: &[(&str, &str)]) -> String {
    let text = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish();
    format!("{path}?{text}")
}

/// A forward query for all lines between two times.
pub fn forward(query: &str, start: i64, end: i64) -> Query {
    Query { query: query.to_owned(), start, end, limit: LIMIT, direction: "forward" }
}

impl Client {
    pub fn new(address: &str) -> Self {
        Client {
            address: address.to_owned(),
            tenant: String::new(),
            place: None,
            bearer_token: None,
            ca_file: None,
        }
    }

    /// This client in another network namespace.
    pub fn within(self, place: Namespace) -> Self {
        Client { place: Some(place), ..self }
    }

    /// This client as another tenant.
    pub fn tenant(&self, name: &str) -> Client {
        Client { tenant: name.to_owned(), ..self.clone() }
    }

    /// This client as the user who has this token.
    pub fn user(&self, token: &str) -> Client {
        Client { bearer_token: Some(token.to_owned()), ..self.clone() }
    }

    /// This client over HTTPS, if there is a CA.
    pub fn trusting(self, ca_file: Option<PathBuf>) -> Self {
        Client { ca_file, ..self }
    }

    /// `HOST:PORT`
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The node's base URL.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.ca_file.is_some() { "https" } else { "http" }, self.address)
    }

    /// Runs a `grapevine` command with this client's address and credentials.
    pub fn run(&self, arguments: &[&str]) -> Output {
        let _there = self.place.as_ref().map(Namespace::enter);
        let mut command = Command::new(GRAPEVINE);
        command.args(arguments).arg("--addr").arg(self.url());
        command.envs(self.bearer_token.iter().map(|token| ("GRAPEVINE_BEARER_TOKEN", token)));
        command.envs(self.ca_file.iter().map(|file| ("GRAPEVINE_CA_CERT", file)));
        command.output().unwrap()
    }

    /// The current time, ns since 1970.
    pub fn now_ns(&self) -> i64 {
        jiff::Timestamp::now().as_nanosecond().try_into().unwrap()
    }

    /// Sends a request.
    ///
    /// # Errors
    /// Fails if the node is unreachable or closes the connection.
    pub fn send(&self, request: Request) -> std::io::Result<Answer> {
        let _there = self.place.as_ref().map(Namespace::enter);
        let bearer = self.bearer_token.as_ref().map(|token| format!("Bearer {token}")).unwrap_or_default();
        let request = request.header("X-Scope-OrgID", &self.tenant).header("Authorization", &bearer);
        match &self.ca_file {
            Some(ca_file) => request.send_securely(&self.address, ca_file),
            None => request.send(&self.address),
        }
    }

    /// Sends a `GET` request and returns the response, whatever its status.
    pub fn get(&self, target: &str) -> Answer {
        self.send(Request::get(target)).unwrap()
    }

    /// `GET` with parameters.
    pub fn ask(&self, path: &str, parameters: &[(&str, &str)]) -> Answer {
        self.send(Request::get(target(path, parameters))).unwrap()
    }

    /// Pushes, and expects an acknowledgement.
    pub fn push(&self, form: Form, streams: &[Push]) {
        let answer = self.send(request(form, streams)).unwrap();
        assert!(matches!(answer.status, 200 | 204), "{}: {}", answer.status, answer.text());
    }

    /// Sends `POST /flush`, and expects success.
    pub fn flush(&self) {
        self.send(Request::post("/flush", "")).unwrap().expect(204);
    }

    /// Runs a log query.
    pub fn lines(&self, query: &Query) -> Lines {
        let (start, end) = (query.start.to_string(), query.end.to_string());
        let limit = query.limit.to_string();
        let parameters = [
            ("query", query.query.as_str()),
            ("start", &start),
            ("end", &end),
            ("limit", &limit),
            ("direction", query.direction),
        ];
        Lines::of(&self.ask("/loki/api/v1/query_range", &parameters).expect(200).json())
    }

    /// The value of a node's metric, summed over its labels, or 0 if it does not exist yet.
    pub fn metric(&self, name: &str) -> f64 {
        let text = self.get("/metrics").expect(200).text();
        let own = |line: &&str| {
            let rest = line.strip_prefix(name);
            rest.is_some_and(|rest| rest.starts_with('{') || rest.starts_with(' '))
        };
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        text.lines().filter(own).map(value).sum()
    }
}
