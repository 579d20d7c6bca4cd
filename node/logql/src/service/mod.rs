//! Names the service of a line: `detected_service`.
//!
//! It is the label `service_name`, unless that names a whole journal, a syslog file or one deployment of a container. A node
//! gives new lines their service as that label, and queries derive it for the others. Most streams have one service. Only in
//! those of systemd and of syslog files does each line decide.
//!
//! Summaries store these names, so a change here needs a new version of the columns.

pub mod former;
mod names;
#[cfg(test)]
mod tests;

use crate::stage::entry::EntryScratch;

/// The name under which the service appears, as structured metadata, in a query that names it.
pub const SERVICE_LABEL: &str = "detected_service";
/// The structured metadata with the unit that a journal entry is about, if another one has written it.
pub const DESCRIBED_UNIT: &str = "described_unit";

/// The label with the service.
pub const STORED_LABEL: &str = "service_name";

/// The programs whose lines belong to the unit that they describe. `user` is the instance of systemd for a user, and `init` the
/// scope of the system's.
const MANAGERS: [&str; 4] = ["systemd", "systemd-coredump", "user", "init"];
/// The files in which a syslog daemon mixes the lines of programs, without an extension.
const SYSLOG_FILES: [&str; 11] =
    ["syslog", "messages", "auth", "secure", "daemon", "kern", "user", "mail", "maillog", "cron", "debug"];
/// The name that Promtail's usual configuration gives to all files.
const ALL_FILES: &str = "varlogs";
/// Parts of the names of the services that run the containers of others.
const ENGINES: [&str; 6] = ["docker", "podman", "containerd", "crio", "balena", "moby"];

/// What decides the service of a stream's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// `service_name` alone.
    Stored,
    /// Other labels, or a part of `service_name`.
    Labels,
    /// The unit that a line describes.
    Manager,
    /// The program in a line's header.
    SyslogFile,
}

impl Origin {
    fn has_units(&self) -> bool {
        matches!(self, Origin::Manager | Origin::SyslogFile)
    }
}

/// Names the services of the lines of one stream.
#[derive(Debug)]
pub struct StreamServices {
    name: String,
    /// It is that of the former name if the stream `is_named`.
    origin: Origin,
    /// Whether a node has divided the lines by their services, so that they only decide their unit.
    is_named: bool,
    /// It is created for the first line of a syslog file.
    parser: Option<Box<EntryScratch>>,
    /// The program and the unit of the last line. Either may be empty.
    program: String,
    unit: String,
}

impl StreamServices {
    /// Starts on a stream with these labels.
    pub fn new(labels: &[(&str, &str)]) -> Self {
        let value_of = |name: &str| value_in(labels, name);
        let (name, origin) = of_labels(value_of(STORED_LABEL).unwrap_or_default(), &value_of);
        let former: Option<Origin> =
            former::with_origins(&value_of).map(|(_, origin)| origin).find(Origin::has_units);
        let former: Option<Origin> = former.filter(|_| origin == Origin::Stored);

        StreamServices {
            name: name.to_owned(),
            origin: former.unwrap_or(origin),
            is_named: former.is_some(),
            parser: None,
            program: String::new(),
            unit: String::new(),
        }
    }

    /// The service of the lines that name no other.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether its lines can have other services than [`Self::name`].
    pub fn depends_on_lines(&self) -> bool {
        self.origin.has_units() && !self.is_named
    }

    /// Whether its lines can describe a unit.
    pub(crate) fn has_units(&self) -> bool {
        self.origin.has_units()
    }

    /// Whether its `service_name` is not the name of its only service, or is shared by streams of other services.
    pub fn is_derived(&self) -> bool {
        self.origin != Origin::Stored && !self.is_named
    }

    /// The service of a line.
    pub fn of_line(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> &str {
        if !self.depends_on_lines() {
            return &self.name;
        }
        self.read(line, metadata);

        let program = Some(names::of_program(&self.program)).filter(|program| !program.is_empty());
        names::of_unit(&self.unit).or(program).unwrap_or(&self.name)
    }

    /// The unit that a line describes, if systemd has written it.
    pub fn unit_of_line(&mut self, line: &[u8], metadata: &[(&str, &str)]) -> Option<&str> {
        self.read(line, metadata);

        Some(self.unit.as_str()).filter(|unit| !unit.is_empty())
    }

    fn read(&mut self, line: &[u8], metadata: &[(&str, &str)]) {
        self.program.clear();
        self.unit.clear();
        if !self.has_units() {
            return;
        }
        if let Some((_, unit)) =
            metadata.iter().find(|(name, unit)| *name == DESCRIBED_UNIT && names::is_unit(unit))
        {
            return self.unit.push_str(unit);
        }

        let mut message: &[u8] = line;
        if self.origin == Origin::SyslogFile {
            let parser: &mut EntryScratch = self.parser.get_or_insert_default();
            parser.recognize(line, &[]);
            let Some((program, rest)) = parser.event.program_and_message(&parser.formats) else { return };

            self.program.push_str(str::from_utf8(program).unwrap_or_default());
            message = if self.program == MANAGERS[0] { rest } else { b"" };
        }

        let text: &str = message.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        self.unit.push_str(names::unit_in(text).unwrap_or_default());
    }
}

/// The same as [`StreamServices::is_derived`], without an allocation. `value_of` looks up a label of the stream.
pub fn is_derived<'a>(value_of: &impl Fn(&str) -> Option<&'a str>) -> bool {
    of_labels(value_of(STORED_LABEL).unwrap_or_default(), value_of).1 != Origin::Stored
}

/// Whether streams with this `service_name` can have lines of unrelated services.
pub fn is_collection(stored: &str) -> bool {
    is_journal(stored) || stored == MANAGERS[0] || stored == ALL_FILES || SYSLOG_FILES.contains(&stored)
}

/// A regular expression for the `service_name` of every stream that can have lines of some services, given one for their names.
pub fn stored_names_pattern(names: &str) -> String {
    format!("(?s:.*(?:{names}|journal).*)|{}|{ALL_FILES}|{}", MANAGERS[0], SYSLOG_FILES.join("|"))
}

fn is_journal(stored: &str) -> bool {
    stored.contains("journal")
}

/// The value of a label, unless it is missing or empty.
pub fn value_in<'a>(labels: &[(&str, &'a str)], name: &str) -> Option<&'a str> {
    labels.iter().find(|label| label.0 == name).map(|label| label.1).filter(|value| !value.is_empty())
}

fn file_stem(path: &str) -> Option<&str> {
    path.rsplit('/').next()?.split('.').next()
}

/// The service of a stream if its `service_name` is `stored`.
fn of_labels<'a>(stored: &'a str, value: &impl Fn(&str) -> Option<&'a str>) -> (&'a str, Origin) {
    // A name that the sender has chosen stays, so each case checks that `service_name` repeats a label that names no service.
    if is_journal(stored) && value("job") == Some(stored) {
        let name: &str = value("unit").map_or(stored, names::of_unit_or_program);
        return (name, if MANAGERS.contains(&name) { Origin::Manager } else { Origin::Labels });
    }

    let is_container: bool =
        ["container", "container_name"].into_iter().any(|name| value(name) == Some(stored));
    // Kubernetes names a container after its role already.
    if is_container && value("pod").is_none() {
        // Podman logs to the journal from within the unit that has started the container.
        let unit: Option<&str> =
            value("unit").filter(|unit| unit.ends_with(".service") && value("job").is_some_and(is_journal));
        let is_own =
            |name: &&str| !MANAGERS.contains(name) && !ENGINES.iter().any(|engine| name.contains(engine));
        let name: Option<&str> =
            unit.and_then(names::of_unit).filter(is_own).or_else(|| names::of_container(stored));

        return name
            .filter(|name| *name != stored)
            .map_or((stored, Origin::Stored), |name| (name, Origin::Labels));
    }

    if value("job") == Some("syslog") && value("app") == Some(stored) && names::of_program(stored) != stored {
        return (names::of_program(stored), Origin::Labels);
    }

    let file: Option<&str> = value("filename").and_then(file_stem);
    let origin: Origin = match file.filter(|file| SYSLOG_FILES.contains(file)) {
        Some(file) if stored == file || stored == ALL_FILES => Origin::SyslogFile,
        _ if stored == MANAGERS[0] => Origin::Manager,
        _ => Origin::Stored,
    };
    (stored, origin)
}
