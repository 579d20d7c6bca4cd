//! The messages with which a host joins a node and reports its health.
//!
//! All are JSON. Unknown fields are ignored and missing ones have defaults, so that releases can add fields.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The route that takes lines.
pub const PUSH_PATH: &str = "/loki/api/v1/push";
/// The route that takes a [`JoinRequest`].
pub const JOIN_PATH: &str = "/host/join";
/// The route that takes a [`Report`]. It needs the same credentials and tenant as a push.
pub const REPORT_PATH: &str = "/host/report";
/// The route that retires the host whose credential the request has.
pub const LEAVE_PATH: &str = "/host/leave";
/// A node that accepts reports sets this header in its responses to Loki pushes and to `/ready`.
pub const SUPPORT_HEADER: &str = "x-grapevine-hosts";
/// In a request, this header has a random 32-bit number. A node responds with that number, a space, and its time in Unix
/// seconds. A proxy may replace `Date`, and the number reveals a response from a cache.
pub const TIME_HEADER: &str = "x-grapevine-time";
/// A node sets this header when it has stored a push of a joined host. The agent repeats the latest value in its pushes and
/// reports, so that a restored node notices which lines it has lost.
pub const RECEIPT_HEADER: &str = "x-grapevine-receipt";
/// Follows a receipt that the agent has saved before a restart. It may have delivered more lines after it saved that receipt.
pub const SAVED_RECEIPT_SUFFIX: &str = "+";
/// The beginning of every host credential. A credential is sent as a bearer token.
pub const CREDENTIAL_PREFIX: &str = "gvhost~";
/// In a response with status 429, this text is followed by the host's budget in bytes of lines per second.
pub const BUDGET_MARKER: &str = "host budget exceeded, bytes per second: ";
/// An entry of [`Report::problems`] that begins with this text is only a note. After its first `: `, it lists paths, which are
/// separated by `, `.
pub const UNCOLLECTED_PREFIX: &str = "no job reads these growing files";

/// How often an agent reports.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum size of a request.
pub const REQUEST_BYTES_MAX: usize = 16 << 10;
/// The number of problems, of alterations, and of reasons for losses that a node keeps of one report.
pub const PROBLEMS_MAX: usize = 5;
/// The number of bytes that a node keeps of each text.
pub const TEXT_BYTES_MAX: usize = 300;

/// Exchanges an invitation for a credential. Repeating it with the same `secret` returns the same credential.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_debug_implementations, reason = "it contains secrets")]
pub struct JoinRequest {
    /// The name in the token.
    pub invitation: String,
    /// The secret in the token.
    pub invitation_secret: String,
    /// The name that the user chose for the host.
    pub name: Option<String>,
    /// The name that applies if neither the user nor the invitation has chosen one.
    pub default_name: String,
    /// The host's own random secret: 32 to 128 ASCII letters, digits, `-` and `_`.
    pub secret: String,
    /// Shows that the host has a credential, without revealing it to a server that has not issued it. If the node accepts the
    /// proof, the host keeps that credential, and the one in the response ends before its secret.
    #[serde(skip_serializing_if = "is_default")]
    pub proof: Option<String>,
}

/// The response to a [`JoinRequest`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_debug_implementations, reason = "it contains a secret")]
pub struct JoinResponse {
    /// The value of the label `host`.
    pub name: String,
    /// The bearer token, which also selects the tenant.
    pub credential: String,
    /// Whether the host may send lines under other names.
    pub is_relay: bool,
    /// What the user should know.
    pub warnings: Vec<String>,
}

/// The health of an agent, with regard to one destination. The node must not trust it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The host's name. A host credential overrides it.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// The agent's release.
    pub version: String,
    /// A random number that the process draws once.
    pub process: u32,
    /// A hash of the configuration.
    pub config: u32,
    /// The host's own clock, without any correction, in Unix seconds.
    pub time: Option<i64>,
    /// The bytes that are not read yet, or read and not delivered.
    #[serde(skip_serializing_if = "is_default")]
    pub unread_bytes: u64,
    /// How long the oldest of those bytes has been waiting.
    #[serde(skip_serializing_if = "is_default")]
    pub lag_seconds: u64,
    /// What currently keeps lines from being read or delivered, as sentences that name the file, job or mount.
    #[serde(skip_serializing_if = "is_default")]
    pub problems: Vec<String>,
    /// The lines or files that the process has lost, by reason. What a stage drops on purpose is not a loss.
    #[serde(skip_serializing_if = "is_default")]
    pub losses: BTreeMap<String, u64>,
    /// How lines were recently altered, each as the source, `: ` and a sentence.
    #[serde(skip_serializing_if = "is_default")]
    pub alterations: Vec<String>,
    /// Whether this is the last report before a shutdown.
    #[serde(skip_serializing_if = "is_default")]
    pub is_stopping: bool,
    /// The version of the [`Announcement`] that the agent has saved, or 0. An agent that follows none omits it.
    #[serde(rename = "known", skip_serializing_if = "is_default")]
    pub announcement_version: Option<u32>,
}

/// The response to a [`Report`]. Status 204 stands for the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReportResponse {
    /// The host's budget in bytes of lines per second, or 0 if it has none.
    pub budget: u64,
    /// Whether another process uses the same credential.
    pub is_cloned: bool,
    /// The current announcement, if the agent has another.
    #[serde(skip_serializing_if = "is_default")]
    pub announcement: Option<Announcement>,
    /// Whether the node cannot reach most of its cluster, so that the agent should prefer another.
    #[serde(skip_serializing_if = "is_default")]
    pub is_isolated: bool,
    /// The name of a joined host, if its credential has a former one.
    #[serde(skip_serializing_if = "is_default")]
    pub new_name: Option<String>,
    /// Whether an operator has acknowledged all losses in the report.
    #[serde(skip_serializing_if = "is_default")]
    pub is_loss_acknowledged: bool,
}

/// How hosts reach and verify the nodes of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    /// A hash of the other fields, which is never 0.
    pub version: u32,
    /// Base URLs.
    pub urls: Vec<String>,
    /// Private CAs and self-signed certificates, as DER in Base64.
    pub certificates: Vec<String>,
    /// The names for which public CAs vouch. One that starts with `*.` stands for any name directly below the rest.
    #[serde(skip_serializing_if = "is_default")]
    pub public_ca_names: Vec<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[cfg(test)]
mod tests {
    use serde::Serialize;
    use serde::de::DeserializeOwned;

    use super::{JoinRequest, Report, ReportResponse};

    /// Checks that the fields of the oldest release, and those with the later ones, are read and written unchanged.
    fn check<T: Serialize + DeserializeOwned>(oldest: &str, later: &str) {
        for json in [format!("{{{oldest}}}"), format!("{{{oldest},{later}}}")] {
            let message = serde_json::from_str::<T>(&json.replacen('{', r#"{"unknown":[1],"#, 1)).unwrap();
            assert_eq!(serde_json::to_string(&message).unwrap(), json);
        }
    }

    #[test]
    fn the_messages_of_every_release_keep_their_json() {
        check::<JoinRequest>(
            r#""invitation":"i","invitation_secret":"s","name":null,"default_name":"web","secret":"t""#,
            r#""proof":"p""#,
        );
        check::<Report>(
            r#""name":"web","version":"0.5.0","process":1,"config":2,"time":3,"losses":{"rotated":4},"is_stopping":true"#,
            r#""known":0"#,
        );
        check::<ReportResponse>(
            r#""budget":0,"is_cloned":false"#,
            concat!(
                r#""announcement":{"version":1,"urls":["http://a"],"certificates":[]},"#,
                r#""is_isolated":true,"new_name":"db","is_loss_acknowledged":true"#
            ),
        );
    }
}
