//! The fields of the common and the combined log format of web servers.

/// Reads `client ident user [time] "request" status size`, given the request and the text around its quotes. A field
/// that the line lacks is empty.
pub(super) fn fields<'l>(
    before: &'l [u8],
    request: &'l [u8],
    after: &'l [u8],
) -> Option<[(&'static str, &'l [u8]); 5]> {
    let words = |text: &'l [u8]| text.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let is_number = |word: &&[u8]| word.iter().all(u8::is_ascii_digit);
    let mut after = words(after);
    let status = after.next().filter(is_number).filter(|status| status.len() == 3)?;
    let size = after.next().filter(is_number).unwrap_or_default();
    let client = words(&before[..memchr::memrchr(b'[', before)?]).nth_back(2).unwrap_or_default();
    let mut request = words(request);
    let method = request.next().filter(|method| method.iter().all(u8::is_ascii_uppercase));
    let (method, target) = method.zip(request.next()).unwrap_or_default();
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
    Some([("client", client), ("method", method), ("path", path), ("status", status), ("size", size)])
}
