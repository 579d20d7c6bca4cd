//! Responses that are sent while they are computed, with one JSON object on each line.

use std::io::{self, Write};

use axum::body::{Body, Bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

pub(crate) const NDJSON: &str = "application/x-ndjson";

/// The parts of a body. An error aborts the response.
pub(crate) type Pieces = BoxStream<'static, io::Result<Bytes>>;

pub(crate) fn response(pieces: Pieces, is_compressed: bool) -> Response {
    let body = Body::from_stream(if is_compressed { compress(pieces) } else { pieces });

    // The last header stops nginx from buffering the response.
    let headers = [("content-type", NDJSON), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    let mut response = (headers, body).into_response();
    if is_compressed {
        response.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    }
    response
}

/// Compresses pieces into one gzip stream, in which each piece can be decoded as soon as it arrives.
fn compress(pieces: Pieces) -> Pieces {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    let encode = move |piece: Option<io::Result<Bytes>>| -> io::Result<Bytes> {
        match piece {
            Some(piece) => encoder.write_all(&piece?).and_then(|()| encoder.flush())?,
            None => encoder.try_finish()?,
        }
        Ok(std::mem::take(encoder.get_mut()).into())
    };
    pieces.map(Some).chain(stream::iter([None])).map(encode).boxed()
}
