//! A Loki directory and a node, between which a test runs imports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::Result;
use grapevine_loki::testdata::{Chunk, DAY, Entry, START, Writer, write};
use grapevine_loki::{Config, ConfigOptions, Counts, Import, ImportOptions, Reporter, Selection, Source};
use tempfile::TempDir;

use crate::node::{Node, State};

pub(crate) const SECOND: i64 = 1_000_000_000;

pub(crate) struct Site {
    pub(crate) dir: TempDir,
    pub(crate) store: Writer,
    pub(crate) options: ConfigOptions,
    pub(crate) selection: Selection,
    pub(crate) unindexed: bool,
    /// The time after which an import is interrupted.
    pub(crate) time_limit: Duration,
    node: Arc<Node>,
}

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) result: Result<BTreeMap<String, Counts>>,
    pub(crate) errors: u64,
    pub(crate) events: String,
}

impl Outcome {
    /// Asserts that the import ran to its end with so many errors, and reported these texts. Returns the total counts.
    #[track_caller]
    pub(crate) fn expect(self, errors: u64, texts: &[&str]) -> Counts {
        assert!(self.errors == errors && texts.iter().all(|text| self.events.contains(text)), "{self:?}");
        let mut total = Counts::default();
        self.result.unwrap().into_values().for_each(|counts| total += counts);
        total
    }

    #[track_caller]
    pub(crate) fn expect_failure(self, text: &str) {
        assert!(self.result.as_ref().is_err_and(|error| format!("{error:#}").contains(text)), "{self:?}");
    }
}

/// A chunk of the tenant `fake` with one line per second, from the second `first` on.
pub(crate) fn chunk(app: &str, first: i64, lines: &[&str]) -> Chunk {
    Chunk::new(
        "fake",
        &[("app", app)],
        lines.iter().zip(first..).map(|(line, second)| Entry::new(second * SECOND, *line)),
    )
}

impl Site {
    pub(crate) fn new(settings: &str) -> Site {
        let dir = TempDir::new().unwrap();
        Site {
            store: Writer::create(dir.path(), settings),
            dir,
            options: ConfigOptions::default(),
            selection: Selection { tenants: BTreeSet::new(), times: 0..=i64::MAX },
            unindexed: false,
            time_limit: Duration::from_secs(1_000_000),
            node: Arc::default(),
        }
    }

    pub(crate) fn write(&self, path: &str, content: impl AsRef<[u8]>) {
        write(&self.dir.path().join(path), content);
    }

    /// Writes chunks and their index, as an ingester that stops cleanly does.
    pub(crate) fn flush(&self, chunks: &[Chunk], index_format: u8) {
        chunks.iter().for_each(|chunk| drop(self.store.chunk(chunk)));
        self.store.index(chunks, index_format);
        self.write("state/tsdb-shipper-active/uploader/name", "ingester");
    }

    pub(crate) fn node(&self) -> MutexGuard<'_, State> {
        self.node.0.lock().unwrap()
    }

    /// The lines on the node, sorted by stream and time.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.node().stored().into_iter().map(|(.., entry)| String::from_utf8(entry.line).unwrap()).collect()
    }

    pub(crate) fn config(&self, reporter: &Reporter) -> Result<Config> {
        let environment = [("STORE".to_owned(), "chunks".to_owned())].into();
        Config::load(&self.dir.path().join("loki.yaml"), self.options.clone(), environment, reporter)
    }

    /// Runs an import ten days after `START`.
    pub(crate) fn import(&self) -> Outcome {
        let events = Arc::new(Mutex::new(String::new()));
        let log = events.clone();
        let reporter = Reporter::new(move |event| *log.lock().unwrap() += &format!("{event:?}\n"));
        let options = ImportOptions {
            destination: None,
            unindexed: self.unindexed,
            journal: Some(self.dir.path().join("journal")),
            now: START + 10 * DAY,
            normalize: |name| name.replace('.', "_").into(),
        };
        let import = async {
            let source = Source::open(self.config(&reporter)?, self.selection.clone(), &reporter).await?;
            Import::prepare(&source, self.node.clone(), options, &reporter).await?.run().await
        };
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let result = runtime.block_on(async { tokio::time::timeout(self.time_limit, import).await? });
        Outcome { result, errors: reporter.errors(), events: events.lock().unwrap().clone() }
    }
}
