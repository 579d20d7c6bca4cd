//! Prints the result of a log query as CSV, with the time and the source of each line.

use std::borrow::Cow;
use std::collections::BTreeSet;

use anyhow::Result;
use grapevine_logql::host_labels::HOST_LABELS;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::csv_column;
use crate::cli::output::csv::{Cell, CsvArgs};
use crate::cli::output::terminal::{Destination, eprint_row};
use crate::cli::output::{StreamLine, print};

pub(super) struct CsvLines<'a> {
    columns: &'a [String],
    /// The columns for which no line has had a value.
    empty_columns: BTreeSet<&'a String>,
    zone: TimeZone,
    csv: CsvArgs,
    has_header: bool,
}

impl<'a> CsvLines<'a> {
    pub(super) fn new(columns: &'a [String], zone: TimeZone, csv: CsvArgs) -> Self {
        CsvLines { columns, empty_columns: columns.iter().collect(), zone, csv, has_header: false }
    }

    /// Prints one page of lines. The first call also prints the header.
    pub(super) fn print(&mut self, lines: &[StreamLine]) -> Result<()> {
        let destination = Destination::stdout();
        let mut text = String::new();

        if !std::mem::replace(&mut self.has_header, true) {
            let columns = self.columns.iter().map(String::as_str);
            let names = ["time", "level", "host", "service"].into_iter().chain(columns);
            text += &self.csv.header(names.chain(["line", "stream"]), destination);
        }

        for entry in lines {
            self.add_row(entry, destination, &mut text)?;
        }
        print(text)
    }

    pub(super) fn report_empty_columns(&self) {
        for name in &self.empty_columns {
            eprint_row(&format!("note: no exported line has the field `{name}`; check its name"));
        }
    }

    fn add_row(
        &mut self,
        StreamLine { line, stream, .. }: &StreamLine,
        destination: Destination,
        text: &mut String,
    ) -> Result<()> {
        // With a fixed number of digits, times sort as text.
        let time = Timestamp::from_nanosecond(line.timestamp.into())?;
        let time = format!("{:.9}", time.display_with_offset(self.zone.to_offset(time)));

        // A field named `host` or `server` is not the source. OpenTelemetry's `host_name` is metadata.
        let host = HOST_LABELS.iter().find_map(|name| stream.get(name));
        let host = host.or_else(|| line.labels.get("host_name"));
        let level = line.labels.get("detected_level").or_else(|| stream.get("level"));
        let service = line.service();

        let fields = self.columns.iter().map(|name| {
            let value: Option<Cow<'_, str>> = csv_column::value(&line.labels, &line.text, name);
            if value.is_some() {
                self.empty_columns.remove(name);
            }
            value.unwrap_or_default()
        });
        let leading = [Some(time.as_str()), level, host, service.as_deref()]
            .map(|value| value.unwrap_or_default().into());
        let values = leading.into_iter().chain(fields).chain([&line.text, stream.text()].map(Cow::from));

        self.csv.add_row(values.map(Cell::Text), destination, text);
        Ok(())
    }
}
