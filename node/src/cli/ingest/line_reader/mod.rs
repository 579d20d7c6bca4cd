//! Reads lines from a file or a pipe, handling compression, text encodings and line endings.
//!
//! Binary input is rejected before anything is sent, with a command that converts it to text. The encoding is that of the
//! byte order mark, or else the named one, or else UTF-8.

mod framing;
mod json_array;

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;
use grapevine_base::shell::quote;
use grapevine_base::tls::encoding::{self, Decoded, Encoding, UTF_8};
use grapevine_pipeline::compression::{Codec, FILE_WINDOW_KIB};

use self::json_array::InvalidArray;

/// The number of bytes that are inspected to detect binary input.
const PROBE_BYTES: usize = 512;
/// The maximum length of a line. A node's limit is much lower.
const LINE_BYTES_MAX: u64 = 16 << 20;
/// The size of the read buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// The magic numbers of unsupported formats, each with a description and a command that extracts the text.
const OTHERS: [(&[u8], &str, &str); 8] = [
    (b"\x1F\x9D", "compressed with `compress`", "zcat FILE"),
    (b"\x02\x21\x4C\x18", "compressed in the legacy lz4 format", "lz4cat FILE"),
    (b"LZIP", "compressed with lzip", "lzip -dc FILE"),
    (b"PK\x03\x04", "a ZIP archive", "unzip -p FILE"),
    (b"7z\xBC\xAF\x27\x1C", "a 7z archive", "7z x -so FILE"),
    (b"Rar!", "a RAR archive", "unrar p -inul FILE"),
    (b"LPKSHHRH", "a systemd journal file", "journalctl --file FILE"),
    (b"ElfFile\0", "a Windows event log", "evtx_dump FILE"),
];

/// An input stream.
pub(crate) type Source = Box<dyn Read + Send>;

/// The error for binary input.
#[derive(Debug, thiserror::Error)]
#[error("`{name}` is {what}; send it with `{way} | grapevine push`")]
pub(crate) struct NoText {
    name: String,
    what: &'static str,
    way: String,
}

/// Reads lines one at a time.
pub(crate) struct Lines {
    text: BufReader<Source>,
    /// Lines read so far.
    pub(crate) read: u64,
    /// Lines from whose start NUL bytes were removed.
    pub(crate) padded: u64,
    /// Lines in which invalid bytes were replaced.
    pub(crate) replaced: u64,
    /// What is wrong with the JSON array that the input holds. It is set at the end of the input.
    pub(crate) array_error: Option<String>,
    is_decoded: bool,
}

impl std::fmt::Debug for Lines {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lines").field("read", &self.read).finish_non_exhaustive()
    }
}

/// Opens a file, or standard input for `-`.
///
/// # Errors
/// It cannot be read.
pub(crate) fn open(path: &Path) -> io::Result<Source> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    let file = File::open(path)?;
    if file.metadata()?.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok(Box::new(file))
}

impl Lines {
    /// Detects the compression and the encoding. It waits for the first line, or for the start of a JSON array.
    ///
    /// # Errors
    /// The input cannot be read, or it is binary ([`NoText`]).
    pub(crate) fn new(source: Source, name: &str, encoding: Option<&'static Encoding>) -> io::Result<Self> {
        let mut source = BufReader::with_capacity(BUFFER_BYTES, source);
        if let Some(packing) = Codec::of(source.fill_buf()?) {
            source = BufReader::with_capacity(BUFFER_BYTES, packing.unpack(source, FILE_WINDOW_KIB)?);
        }
        let begin = source.fill_buf()?;
        let begin = &begin[..begin.len().min(PROBE_BYTES)];
        // The mark of UTF-32 begins like that of UTF-16.
        let marked = Encoding::for_bom(begin).filter(|_| !begin.starts_with(b"\xFF\xFE\0\0"));
        let encoding = marked.map(|(marked, _)| marked).or(encoding);
        let is_decoded = encoding.is_some_and(|encoding| encoding != UTF_8);
        let text: Source = match encoding {
            // Lines can be split only in UTF-8, so the stream is converted first.
            // BOM sniffing is off because it would block until more bytes arrive.
            Some(found) if found != UTF_8 => Box::new(
                DecodeReaderBytesBuilder::new().encoding(Some(found)).bom_sniffing(false).build(source),
            ),
            _ => {
                check(begin, name)?;
                Box::new(source)
            }
        };
        let text = framing::into_lines(BufReader::with_capacity(BUFFER_BYTES, text))?;
        Ok(Lines { text, read: 0, padded: 0, replaced: 0, array_error: None, is_decoded })
    }

    /// The next line without its line ending, or `None` at the end.
    ///
    /// # Errors
    /// The input cannot be read, or a line is too long.
    pub(crate) fn line(&mut self) -> io::Result<Option<String>> {
        let mut line = Vec::new();
        if let Err(error) = self.text.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            self.array_error = Some(error.downcast::<InvalidArray>()?.to_string());
        }

        // An empty file may still contain a byte order mark.
        if line.is_empty() || (self.read == 0 && line == "\u{feff}".as_bytes()) {
            return Ok(None);
        }
        self.read += 1;
        if line.len() as u64 == LINE_BYTES_MAX && line.last() != Some(&b'\n') {
            let text = format!(
                "line {} is longer than {} MiB; check that the input is text",
                self.read,
                LINE_BYTES_MAX >> 20
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        // Leading NUL bytes appear if a file was truncated while its writer kept its offset.
        let zeros = text.iter().take_while(|byte| **byte == 0).count();
        self.padded += u64::from(zeros > 0);

        let Decoded { text, has_replacements, .. } = encoding::decode(&text[zeros..], UTF_8);
        // The converter of the stream does not say where it has replaced bytes.
        self.replaced += u64::from(has_replacements || self.is_decoded && text.contains('\u{fffd}'));
        Ok(Some(text.into_owned()))
    }

    /// Whether another complete line is buffered.
    pub(crate) fn has_more(&self) -> bool {
        memchr::memchr(b'\n', self.text.buffer()).is_some()
    }
}

fn check(begin: &[u8], name: &str) -> io::Result<()> {
    let refuse = |what: &'static str, way: &str| {
        let error = NoText { name: name.to_owned(), what, way: way.replace("FILE", &quote(name)) };
        Err(io::Error::new(io::ErrorKind::InvalidData, error))
    };
    if let Some((_, what, way)) = OTHERS.iter().find(|(magic, ..)| begin.starts_with(magic)) {
        return refuse(what, way);
    }
    if begin.get(257..262) == Some(b"ustar") {
        return refuse("a tar archive", "tar -xOf FILE");
    }
    if let Some(encoding) = encoding::unmarked_utf16(begin) {
        return refuse(
            "probably UTF-16 without a byte order mark",
            &format!("iconv -f {encoding} -t utf-8 FILE"),
        );
    }
    let text = begin.iter().skip_while(|byte| **byte == 0);
    if text.copied().any(|byte| byte == 0) {
        return refuse("a binary file (it contains NUL bytes)", "strings FILE");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use encoding_rs::{Encoding, KOI8_R, UTF_16LE};
    use grapevine_pipeline::compression::Codec;
    use grapevine_pipeline::compression::samples::{self, packed};
    use proptest::prelude::*;

    use super::Lines;

    fn read(bytes: &[u8], encoding: Option<&'static Encoding>) -> Result<(Vec<String>, u64), String> {
        let source = Box::new(Cursor::new(bytes.to_vec()));
        let mut lines = Lines::new(source, "a.log", encoding).map_err(|error| error.to_string())?;
        let mut all = Vec::new();
        while let Some(line) = lines.line().map_err(|error| error.to_string())? {
            all.push(line);
        }
        Ok((all, lines.replaced))
    }

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    /// The same text as people save it.
    fn forms(text: &str) -> Vec<(String, Vec<u8>)> {
        let marked = format!("\u{feff}{text}");
        let plain = text.as_bytes();
        let forms = [
            ("plain", plain.to_vec()),
            ("Windows' line ends", text.replace('\n', "\r\n").into_bytes()),
            ("CR alone", text.replace('\n', "\r").into_bytes()),
            ("UTF-8 with a mark", marked.clone().into_bytes()),
            ("UTF-16LE", utf16(&marked, u16::to_le_bytes)),
            ("UTF-16BE", utf16(&marked, u16::to_be_bytes)),
            ("UTF-16LE, packed", packed(Codec::Gzip, &utf16(&marked, u16::to_le_bytes))),
        ];
        let packed = samples::ALL.into_iter().map(|packing| (packing.to_string(), packed(packing, plain)));
        forms.into_iter().map(|(name, bytes)| (name.to_owned(), bytes)).chain(packed).collect()
    }

    #[test]
    fn text_without_a_mark_is_read_in_the_named_encoding_or_as_utf8() {
        let lines = |lines: &[&str]| lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>();
        assert_eq!(read(&utf16("ab\nc", u16::to_le_bytes), Some(UTF_16LE)), Ok((lines(&["ab", "c"]), 0)));
        assert_eq!(read(b"K\xFChlung\nok\n", None), Ok((lines(&["K\u{fffd}hlung", "ok"]), 1)));
        assert_eq!(read(b"\xEE\xC5\xD4\n", Some(KOI8_R)), Ok((lines(&["Нет"]), 0)));
        assert_eq!(read(b"\0\0\0a\n", None), Ok((lines(&["a"]), 0)));
        for empty in [&b""[..], b"\xEF\xBB\xBF", b"\xFF\xFE"] {
            assert_eq!(read(empty, None), Ok((Vec::new(), 0)));
        }
    }

    #[test]
    fn a_name_stays_a_name_in_a_command() {
        for (name, quoted) in [("/a/b-1.log", "/a/b-1.log"), ("a b", "'a b'"), ("$(x)'y", r"'$(x)'\''y'")] {
            assert_eq!(super::quote(name), quoted);
        }
    }

    #[test]
    fn what_is_no_text_is_refused_with_a_way_to_make_some() {
        for (bytes, way) in [
            (&b"\x1F\x9D\x90"[..], "`zcat a.log | grapevine push`"),
            (b"PK\x03\x04\x14", "unzip -p a.log"),
            (b"LPKSHHRH\0", "journalctl --file a.log"),
            (b"o\0k\0", "iconv -f utf-16le -t utf-8 a.log"),
            (b"\x7FELF\x02\x01\0\0\0", "contains NUL bytes"),
            (b"\xFF\xFE\0\0a\0\0\0", "contains NUL bytes"),
        ] {
            let error = read(bytes, None).unwrap_err();
            assert!(error.contains(way), "{error}");
        }
        let damaged = &packed(Codec::Gzip, b"some text that is long enough\n")[..20];
        assert!(read(damaged, None).is_err());
    }

    proptest! {
        #[test]
        fn lines_are_the_same_in_whatever_form_they_are_saved(
            lines in prop::collection::vec("[a-zA-Zäß€Ж漢😀 =\"]{1,20}", 1..8), ends in any::<bool>(),
        ) {
            let text = lines.join("\n") + if ends { "\n" } else { "" };
            for (form, bytes) in forms(&text) {
                prop_assert_eq!(read(&bytes, None), Ok((lines.clone(), 0)), "{}", form);
            }
        }

        #[test]
        fn an_array_gives_its_documents(texts in prop::collection::vec(r#"[a ,"\\\[\]{}\n]{0,9}"#, 1..5)) {
            let documents: Vec<_> = texts.iter().map(|text| serde_json::json!({"a": [text, 1]})).collect();
            let lines: Vec<_> = documents.iter().map(ToString::to_string).collect();

            for (form, bytes) in forms(&serde_json::to_string_pretty(&documents).unwrap()) {
                prop_assert_eq!(read(&bytes, None), Ok((lines.clone(), 0)), "{}", form);
            }
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = read(&bytes, None);
        }
    }
}
