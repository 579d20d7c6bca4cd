//! A password, token or PEM text from a configuration.

use std::path::PathBuf;
use std::{fmt, io};

use crate::text;

/// A secret value, given inline or in a file that may change. It is hidden in debug output.
#[derive(Clone, PartialEq, Eq)]
pub enum Secret {
    /// The text itself.
    Text(String),
    /// The path of the file that contains it.
    File(PathBuf),
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Secret::Text(_) => f.write_str("secret"),
            Secret::File(path) => write!(f, "secret in {}", path.display()),
        }
    }
}

impl Secret {
    /// Returns the current value.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self) -> io::Result<String> {
        match self {
            Secret::Text(text) => Ok(text.clone()),
            Secret::File(path) => Ok(text::read(path)?.trim().to_owned()),
        }
    }

    /// Like [`Self::read`], but a byte order mark of UTF-8 is a part of a password.
    pub fn read_password(&self) -> io::Result<String> {
        let Secret::File(path) = self else { return self.read() };

        Ok(text::decode_password(&std::fs::read(path)?)?.trim().to_owned())
    }
}
