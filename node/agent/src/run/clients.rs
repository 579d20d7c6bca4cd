//! The send queues of a running client, and the saved state of a client whose name or URL has changed.

use std::io::ErrorKind;
use std::sync::Arc;

use anyhow::Result;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::book::Book;
use super::worker::Shared;
use crate::exec::Exec;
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
        RunningClient { destination, lane, spool, end, sending }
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

/// If a client has replaced another, gives it that client's positions and batches. Warns about batches without a client.
/// `previous` has the names before a reload, and is empty at the start.
pub(super) fn hand_over(book: &Book, previous: &[String], configured: &[String]) {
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
        match rename(book, old, new) {
            Ok(()) => tracing::info!("the client `{new}` continues where `{old}` stopped"),
            Err(error) => tracing::error!("failed to pass the batches of `{old}` on to `{new}`: {error:#}"),
        }
    }

    for name in saved.iter().filter(|name| !configured.contains(name)) {
        for directory in outboxes(name).map(|name| outbox::directory(book.path(), &name)) {
            if outbox::has_batches(&directory) {
                tracing::warn!(
                    directory = %directory.display(),
                    "a removed client has unsent batches; add it again with the `name` `{name}` to send them, or delete them"
                );
            }
        }
    }
    book.set_clients(configured);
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

/// The batches move first. After a crash, the positions still have the old name, and the next start finishes the move.
fn rename(book: &Book, old: &str, new: &str) -> Result<()> {
    for (old, new) in outboxes(old).iter().zip(&outboxes(new)) {
        let target = outbox::directory(book.path(), new);
        match std::fs::rename(outbox::directory(book.path(), old), &target) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            renamed => renamed?,
        }
        target.parent().map_or(Ok(()), crate::files::positions::sync_directory)?;
    }

    book.rename_client(old, new);
    Ok(())
}
