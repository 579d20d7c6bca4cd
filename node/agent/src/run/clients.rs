//! The send queues of a running client, and the saved state of a client whose name or URL has changed.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::book::Book;
use super::worker::Shared;
use crate::exec::Exec;
use crate::files::positions;
use crate::host::reporter::Reporter;
use crate::send::outbox::{self, Outbox};
use crate::send::{Connection, Destination, Lane};

/// A client that sends until it is dropped.
#[derive(Debug)]
pub(super) struct RunningClient {
    destination: Arc<Destination>,
    /// For lines that can be read again.
    pub(super) lane: Arc<Lane>,
    /// For syslog messages. It also runs without a syslog job, because one that was removed may have left batches.
    pub(super) spool: Arc<Lane>,
    end: watch::Sender<bool>,
    sending: JoinSet<()>,
    reporting: JoinSet<()>,
    /// Dropping it asks for the last health report.
    end_reports: Option<oneshot::Sender<()>>,
}

/// The names of a client's outboxes.
fn outboxes(client: &str) -> [String; 2] {
    [client.to_owned(), format!("{client} spool")]
}

impl RunningClient {
    pub(super) async fn start(connection: Connection, shared: &Shared, book: &Arc<Book>, exec: Exec) -> Self {
        let names = outboxes(&connection.client.name);
        let destination =
            Arc::new(Destination::new(connection, Some(shared.clock.clone()), shared.metrics.clone()));
        let lane = Lane::to(destination.clone()).on(exec);
        let spool = Lane::to(destination.clone()).on(exec).spooling(u64::MAX);
        let book = book.clone();
        let open = move || [keeping(lane, &names[0], &book), keeping(spool, &names[1], &book)];
        let [lane, spool] = exec.run(open).await.map(Arc::new);

        let end = watch::Sender::new(false);
        let sending = [&lane, &spool].into_iter().map(|lane| lane.clone().run(end.subscribe())).collect();

        let lanes = [lane.clone(), spool.clone()];
        let reporter =
            Reporter::new(destination.clone(), lanes, shared.clock.clone(), shared.metrics.health.clone());
        let (end_reports, reports_ended) = oneshot::channel();
        let reporting = JoinSet::from_iter([reporter.run(reports_ended)]);
        RunningClient { destination, lane, spool, end, sending, reporting, end_reports: Some(end_reports) }
    }

    pub(super) fn name(&self) -> &str {
        self.lane.name()
    }

    pub(super) fn lanes(&self) -> [Arc<Lane>; 2] {
        [self.lane.clone(), self.spool.clone()]
    }

    pub(super) async fn reconfigure(&self, connection: Connection) {
        self.destination.reconfigure(connection);
        for lane in self.lanes() {
            lane.reconfigure().await;
        }
    }

    /// Sends the remaining lines without waiting for more.
    pub(super) fn flush(&self) {
        self.end.send_replace(true);
    }

    /// Waits until the remaining lines are delivered.
    pub(super) async fn drain(&mut self) {
        self.flush();
        while self.sending.join_next().await.is_some() {}
    }
}

/// Reports the shutdown to all destinations at once.
pub(super) async fn send_last_reports(clients: &mut [RunningClient]) {
    clients.iter_mut().for_each(|client| client.end_reports = None);
    for client in clients {
        client.reporting.join_next().await;
    }
}

/// Makes a lane save its batches next to the positions file, if possible.
fn keeping(lane: Lane, name: &str, book: &Arc<Book>) -> Lane {
    match Outbox::open(name, book.clone()) {
        Ok((outbox, found)) => lane.keeping(outbox, found),
        Err(error) => {
            let path = book.path().display();
            tracing::error!(
                %path,
                %error,
                "failed to open the batch directory next to the positions file; a crash may lose or duplicate lines"
            );
            lane
        }
    }
}

/// If a client has replaced another, gives it that client's positions and batches.
/// `previous` has the names before a reload, and is empty at the start.
pub(super) fn hand_over(book: &Book, previous: &[String], configured: &[String]) {
    if let Some((old, new)) = interrupted_rename(book) {
        rename(book, &old, &new);
    }

    let saved = book.clients();
    let previous = if previous.is_empty() { &saved } else { previous };
    let has_batches = |name: &str| {
        outboxes(name).iter().any(|name| outbox::has_batches(&outbox::directory(book.path(), name)))
    };
    let mut removed: Vec<&String> = previous.iter().filter(|name| !configured.contains(name)).collect();
    let mut added: Vec<&String> = configured.iter().filter(|name| !saved.contains(name)).collect();
    // Earlier releases kept the positions of every former URL.
    if removed.len() > added.len() {
        removed.retain(|name| has_batches(name));
    }

    while let Some((old, new)) = take_most_similar(&mut removed, &mut added) {
        rename(book, old, new);
    }
    book.set_clients(configured);
}

/// Warns about batches that no client will send.
pub(super) fn report_abandoned(book: &Book, configured: &[String]) {
    for name in book.clients().iter().filter(|name| !configured.contains(name)) {
        for directory in outboxes(name).map(|name| outbox::directory(book.path(), &name)) {
            if outbox::has_batches(&directory) {
                tracing::warn!(
                    directory = %directory.display(),
                    "a removed client has unsent batches; add it again with the `name` `{name}` to send them, or delete them"
                );
            }
        }
    }
}

/// Takes the most similar pair of names, such as two URLs that differ only in their port.
fn take_most_similar<'n>(
    old: &mut Vec<&'n String>,
    new: &mut Vec<&'n String>,
) -> Option<(&'n String, &'n String)> {
    let pairs = (0..old.len()).flat_map(|one| (0..new.len()).map(move |other| (one, other)));
    let (one, other) = pairs.min_by_key(|(one, other)| strsim::levenshtein(old[*one], new[*other]))?;

    Some((old.remove(one), new.remove(other)))
}

/// The file with the old and the new name of the last client that was replaced.
fn rename_record(book: &Book) -> PathBuf {
    book.path().with_added_extension("renamed")
}

/// The names of a client whose batches may have moved before a crash, while its positions have not.
fn interrupted_rename(book: &Book) -> Option<(String, String)> {
    let (old, new) = serde_json::from_slice(&fs::read(rename_record(book)).ok()?).ok()?;
    let saved = book.clients();

    (saved.contains(&old) && !saved.contains(&new)).then_some((old, new))
}

fn rename(book: &Book, old: &str, new: &str) {
    // The record and the positions matter only after a crash, so a full disk must not prevent the move.
    let _ = positions::replace(&rename_record(book), serde_json::json!([old, new]).to_string().as_bytes());
    if let Err(error) = move_batches(book, old, new) {
        return tracing::error!(%error, "failed to pass the batches of `{old}` on to `{new}`");
    }

    book.rename_client(old, new);
    drop(book.save());
    tracing::info!("the client `{new}` continues where `{old}` stopped");
}

fn move_batches(book: &Book, old: &str, new: &str) -> io::Result<()> {
    for (old, new) in outboxes(old).iter().zip(&outboxes(new)) {
        let source = outbox::directory(book.path(), old);
        let target = outbox::directory(book.path(), new);
        if !fs::exists(&source)? {
            continue;
        }

        if fs::exists(&target)? {
            fs::remove_dir(&target)?;
        }
        fs::rename(source, &target)?;
        target.parent().map_or(Ok(()), positions::sync_directory)?;
    }
    Ok(())
}
