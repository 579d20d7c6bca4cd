//! Warns about a byte order mark in the cluster key. It cannot be skipped, because a running cluster may have that key.

use grapevine_base::config::Config;
use grapevine_storage::durable;

/// The marks of UTF-8 and UTF-16.
const MARKS: [&[u8]; 3] = [b"\xEF\xBB\xBF", b"\xFF\xFE", b"\xFE\xFF"];
/// A node does not accept a longer key.
const KEY_BYTES_MAX: u64 = 64 << 10;

pub(super) fn warning(config: &Config) -> Option<&'static str> {
    let key = match config.cluster.key.reveal() {
        "" => durable::read(&config.cluster.key_file, KEY_BYTES_MAX).ok()??,
        key => key.as_bytes().to_vec(),
    };

    MARKS.iter().any(|mark| key.starts_with(mark)).then_some(
        "the cluster key starts with a byte order mark, which counts as a part of it; unless all nodes have the same file, \
         save it as UTF-8 without the mark",
    )
}

#[cfg(test)]
mod tests {
    use super::{Config, warning};

    #[test]
    fn only_a_key_with_a_mark_gets_a_warning() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut config = Config::default();
        assert_eq!(warning(&config), None);

        config.cluster.key_file = file.path().to_owned();
        for (key, has_mark) in [("0123", false), ("\u{feff}0123", true)] {
            std::fs::write(file.path(), key).unwrap();
            assert_eq!(warning(&config).is_some(), has_mark);
        }
    }
}
