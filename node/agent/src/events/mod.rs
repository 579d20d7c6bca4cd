//! Finds the events of a text log: the time of each line, and the lines that belong together.
//!
//! The `log_format` stage, `grapevine push` and the demo share this code. It only classifies lines, and they hold the text.

mod boundaries;
mod service;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use grapevine_logql::formats::{Event, Format, Formats};

pub use self::boundaries::{Boundaries, Boundary};
pub use self::service::service_of_path;

/// Maximum size of a definition file, far above what a node accepts.
const DEFINITION_BYTES_MAX: u64 = 1 << 20;

/// Recognizes the formats of lines. It keeps nothing of a line, so streams can share it.
#[derive(Debug, Default)]
pub struct Recognizer {
    formats: Formats,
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
        let read = |path: &Path| {
            read_definition(path)
                .map_err(|error| format!("cannot load the format file `{}`: {error}", path.display()))
        };
        let sources: Vec<String> = paths.iter().map(|path| read(path.as_ref())).collect::<Result<_, _>>()?;

        let sources: Vec<&str> = sources.iter().map(String::as_str).collect();
        let formats = Formats::with_custom(&sources).map_err(|error| error.to_string())?;
        Ok(Recognizer { formats, event: Event::default() })
    }

    /// The formats of a line, and the text of its time.
    pub fn read(&mut self, line: &[u8]) -> &Event {
        self.formats.read_time(line, &mut self.event);
        &self.event
    }
}

fn read_definition(path: &Path) -> anyhow::Result<String> {
    let mut source = String::new();
    File::open(path)?.take(DEFINITION_BYTES_MAX + 1).read_to_string(&mut source)?;
    anyhow::ensure!(source.len() as u64 <= DEFINITION_BYTES_MAX, "it is larger than 1 MiB");

    Format::parse(&source)?.check_samples()?;
    Ok(source)
}
