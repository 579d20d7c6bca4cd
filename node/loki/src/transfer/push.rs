//! Delivers one batch, in smaller parts if the node or a proxy rejects its size.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use prost::Message;

use super::target::Target;

#[derive(Message)]
struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    streams: Vec<PushStream>,
}

#[derive(Message)]
struct PushStream {
    #[prost(string, tag = "1")]
    labels: String,
    #[prost(bytes = "vec", repeated, tag = "2")]
    entries: Vec<Vec<u8>>,
}

/// Pushes an uncompressed request, and returns the reason if some entries were rejected. `refill_time` is how long a
/// stream's rate limit needs to allow the whole request.
pub(super) async fn push(
    target: Target,
    request: Vec<u8>,
    refill_time: Option<Duration>,
) -> Result<Option<String>> {
    let (mut pending, mut rejection) = (vec![request], None);
    while let Some(request) = pending.pop() {
        let body = Bytes::from(snap::raw::Encoder::new().compress_vec(&request)?);
        let Some(response) = target.push(body.clone()).await? else { continue };
        if response.status == 413 {
            match halve(PushRequest::decode(&request[..])?) {
                Some([first, second]) => pending.extend([second, first]),
                None => {
                    rejection = Some(format!(
                        "the node or a proxy returned 413 for one entry of {} bytes; raise its limit on request bodies",
                        body.len()
                    ))
                }
            }
            continue;
        }
        rejection = Some(response.describe());
        // An error about invalid entries does not say whether a stream's rate limit has dropped valid ones too.
        if let Some(refill_time) = refill_time {
            tokio::time::sleep(refill_time).await;
            target.push(body).await?;
        }
    }
    Ok(rejection)
}

/// Returns `None` if the request has only one entry.
fn halve(mut first: PushRequest) -> Option<[Vec<u8>; 2]> {
    let streams = match &mut first.streams[..] {
        [only] if only.entries.len() < 2 => return None,
        [only] => vec![PushStream {
            labels: only.labels.clone(),
            entries: only.entries.split_off(only.entries.len() / 2),
        }],
        _ => first.streams.split_off(first.streams.len() / 2),
    };
    Some([first.encode_to_vec(), PushRequest { streams }.encode_to_vec()])
}
