//! The file that stores delete requests. It is versioned JSON, and each write replaces it.

use std::io;
use std::path::Path;

use anyhow::Context;
use grapevine_base::state_file;
use serde::{Deserialize, Serialize};

use super::request::{DeleteRequest, Requests};
use super::stored::RequestV1;

const VERSION: u32 = 2;
/// The maximum size of the file, which is far more than the maximum number of requests takes.
pub(super) const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Deserialize)]
struct Version {
    version: u32,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileContent<R> {
    version: u32,
    requests: Vec<R>,
}

/// Reads the requests that the node `me` has stored. A missing file means no requests.
///
/// # Errors
/// The file cannot be read, is damaged, or has a newer version.
pub fn read(path: &Path, me: &str) -> anyhow::Result<Requests> {
    let requests = state_file::load(path, FILE_BYTES_MAX, |text| parse_file(text, me));
    let requests = requests.with_context(|| format!("failed to read `{}`", path.display()))?;
    Ok(requests.into_iter().flatten().map(|request| (request.name(), request)).collect())
}

/// Parses the content of such a file.
///
/// # Errors
/// It is damaged, or has a newer version.
pub fn parse_file(text: &[u8], me: &str) -> anyhow::Result<Vec<DeleteRequest>> {
    let Version { version } = serde_json::from_slice(text)?;
    match version {
        1 => {
            let written: FileContent<RequestV1> = serde_json::from_slice(text)?;
            Ok(written.requests.into_iter().map(|request| request.upgrade(me)).collect())
        }
        VERSION => Ok(serde_json::from_slice::<FileContent<DeleteRequest>>(text)?.requests),
        _ => {
            anyhow::bail!(
                "unsupported file version `{version}` (this release reads {VERSION}); use a newer release"
            )
        }
    }
}

pub(super) fn encode(requests: &Requests) -> io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&FileContent { version: VERSION, requests: requests.values().collect() })?)
}

/// Writes the requests durably.
///
/// # Errors
/// The file cannot be written. It then keeps its previous content.
pub fn write(path: &Path, requests: &Requests) -> anyhow::Result<()> {
    let text = encode(requests)?;
    state_file::write(path, &text).with_context(|| format!("failed to write `{}`", path.display()))
}

#[cfg(test)]
mod tests {
    use super::{read, write};
    use crate::deletes::request::{DeleteRequest, Requests};

    fn request(id: &str, cancelled_at: Option<i64>, processed: &[(&str, i64)]) -> DeleteRequest {
        DeleteRequest {
            id: id.into(),
            tenant: "fake".into(),
            query: r#"{a="b"} |= "x""#.into(),
            start: -1,
            end: i64::MAX,
            created_at: 5,
            cancelled_at,
            processed: processed.iter().map(|(member, at)| ((*member).to_owned(), *at)).collect(),
        }
    }

    fn by_name(requests: impl IntoIterator<Item = DeleteRequest>) -> Requests {
        requests.into_iter().map(|request| (request.name(), request)).collect()
    }

    #[test]
    fn delete_requests_round_trip_through_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deletes.json");
        assert_eq!(read(&path, "me").unwrap(), Requests::new());
        let requests = [request("1", Some(7), &[]), request("2", None, &[("me", 6), ("you", 8)])];
        let requests = by_name(requests);
        write(&path, &requests).unwrap();
        write(&path, &requests).unwrap();
        assert_eq!(read(&path, "me").unwrap(), requests);
    }

    #[test]
    fn a_file_of_the_first_version_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deletes.json");
        let one = |id: &str, status: &str| {
            let query = r#"{a=\"b\"} |= \"x\""#;
            format!(
                r#"{{"id":"{id}","tenant":"fake","query":"{query}","start":-1,"end":{},"created_at":5,"status":"{status}"}}"#,
                i64::MAX
            )
        };
        let text =
            format!(r#"{{"version":1,"requests":[{},{}]}}"#, one("1", "received"), one("2", "processed"));
        std::fs::write(&path, text).unwrap();
        let expected = by_name([request("1", None, &[]), request("2", None, &[("me", 5)])]);
        assert_eq!(read(&path, "me").unwrap(), expected);
    }

    #[test]
    fn an_invalid_file_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deletes.json");
        for text in ["", "{", r#"{"version":3,"requests":[]}"#, r#"{"version":1}"#, r#"{"version":2}"#] {
            std::fs::write(&path, text).unwrap();
            read(&path, "me").unwrap_err();
        }
    }
}
