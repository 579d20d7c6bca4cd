//! Custom log formats: their storage, the queries that apply them, and their commands.

mod commands;
mod masking;
mod queries;
mod senders;
mod storage;

use serde_json::json;

use crate::harness::client::Client;
use crate::harness::http::{Answer, Request};

/// The format of lines such as `till ann sold tea`.
const TILL: &str = "name = 'till'\n[[messages]]\npattern = 'till %{word:clerk} sold %{word:item}'\n";
/// The same lines, with the fields exchanged.
const SWAPPED: &str = "name = 'till'\n[[messages]]\npattern = 'till %{word:item} sold %{word:clerk}'\n";

fn put(client: &Client, name: &str, definition: &str) -> Answer {
    let body = json!({"definition": definition}).to_string();

    client.send(Request::put(format!("/formats/{name}"), body)).unwrap()
}

fn search(terms: &str) -> String {
    format!(r#"{{app=~".+"}} | __search__={terms:?}"#)
}

/// A format that takes more than half of the size that a tenant may use.
fn large(name: &str) -> String {
    format!("name = '{name}'\n[[messages]]\npattern = '{name} %{{word:a}} {}'\n", "x".repeat(25_000))
}
