//! Loads custom log formats from files, for the agent and for all commands.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use grapevine_logql::formats::{Format, FormatError, Formats};

/// The most that is read of a file. The parser rejects a definition of this size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads a set of formats.
///
/// # Errors
/// As [`read`] and [`combine`].
pub fn load(paths: &[impl AsRef<Path>]) -> Result<Formats, String> {
    let formats: Vec<Format> =
        paths.iter().map(|path| read(path.as_ref(), File::open(path))).collect::<Result<_, _>>()?;

    combine(formats.iter().collect())
}

/// Parses the definition in the opened file `path`, and checks its samples.
///
/// # Errors
/// The file cannot be read, or is invalid. In that case the error starts with `FILE:LINE:COLUMN`.
pub fn read(path: &Path, file: io::Result<impl Read>) -> Result<Format, String> {
    let name = path.display();
    let located = |error: FormatError| format!("{name}:{}:{}: {}", error.line, error.column, error.message);

    let mut source = String::new();
    file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut source))
        .map_err(|error| format!("cannot read `{name}`: {error}"))?;

    let format = Format::parse(&source).map_err(located)?;
    format.check_samples().map_err(located)?;
    Ok(format)
}

/// The set that tries formats in the order of their names, as a node does.
///
/// # Errors
/// They are too large together.
pub fn combine(mut formats: Vec<&Format>) -> Result<Formats, String> {
    formats.sort_by_key(|format| format.name());
    let sources: Vec<&str> = formats.into_iter().map(Format::source).collect();

    Formats::with_custom(&sources).map_err(|error| error.message)
}
