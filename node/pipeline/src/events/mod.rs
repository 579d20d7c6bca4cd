//! Finds the events of a text log: the time of each line, and the lines that belong together.
//!
//! The `log_format` stage, `grapevine push` and the demo share this code. It only classifies lines, and they hold the text.

mod boundaries;
pub mod definitions;
mod evidence;
mod service;

use std::path::Path;

use grapevine_logql::formats::{Event, Formats};

pub use self::boundaries::{Boundaries, Boundary};
pub use self::service::service_of_path;

/// Recognizes the formats of lines. It keeps nothing of a line, so streams can share it.
#[derive(Debug, Default)]
pub struct Recognizer {
    pub(crate) formats: Formats,
    event: Event,
}

impl Clone for Recognizer {
    fn clone(&self) -> Self {
        Recognizer { formats: self.formats.clone(), event: Event::default() }
    }
}

impl Recognizer {
    /// Uses the definitions in these files in addition to the built-in ones.
    ///
    /// # Errors
    /// A file cannot be read or is invalid.
    pub fn load(paths: &[impl AsRef<Path>]) -> Result<Self, String> {
        Ok(Recognizer { formats: definitions::load(paths)?, event: Event::default() })
    }

    /// The formats of a line, and the text of its time.
    pub fn read(&mut self, line: &[u8]) -> &Event {
        self.formats.read_time(line, &mut self.event);
        &self.event
    }
}
