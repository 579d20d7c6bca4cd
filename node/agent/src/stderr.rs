//! Prints messages that do not go through the logger, such as warnings about the configuration.

use std::fmt::Display;
use std::io::{self, Write};

/// Prints one line. Unlike `eprintln!`, it does not panic if standard error is a file on a full disk.
pub(crate) fn print_line(message: impl Display) {
    let _ = writeln!(io::stderr(), "{message}");
}
