//! Reads the definition of a log format from a file.

use std::io::Read;
use std::path::Path;

use anyhow::Result;
use grapevine_logql::formats::{Format, FormatError};

use crate::cli::exit::{Exit, ExitError};
use crate::cli::text;

/// The most that is read of a file. The parser rejects a definition of this size.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Parses a definition and checks its samples. An error in it starts with `FILE:LINE:COLUMN`.
pub(super) fn load(path: &Path) -> Result<Format> {
    let name = path.display();
    let usage = |message: String| ExitError { exit: Exit::Usage, message };
    let located =
        |error: FormatError| usage(format!("{name}:{}:{}: {}", error.line, error.column, error.message));

    let mut source = String::new();
    text::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut source))
        .map_err(|error| usage(format!("cannot read `{name}`: {error}")))?;

    let format = Format::parse(&source).map_err(located)?;
    format.check_samples().map_err(located)?;
    Ok(format)
}
