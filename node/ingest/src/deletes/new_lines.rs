//! Notices the lines that a request must not delete: those that are pushed after it was processed, and those that a node
//! brings into a cluster.

use std::sync::{Arc, OnceLock};

use anyhow::{Context, ensure};
use grapevine_base::runtime::exec::Lane;
use grapevine_base::state_file::StateFile;
use grapevine_storage::index::{Day, TimeRange};
use serde::{Deserialize, Serialize};

use super::matcher::Deletion;
use super::request::{Name, Requests};
use super::{DeleteError, DeleteRequest, Deletes};
use crate::push::batch::PushBatch;

const ARRIVAL: StateFile<Option<Arrival>> = StateFile::json("deletes.joined", 1 << 20);

/// When a node came into its cluster, and the days of which it had logs of its own.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Arrival {
    pub(super) at: i64,
    pub(super) days: Vec<i32>,
}

/// A processed request, which is compiled when the first push reaches its time range.
#[derive(Debug)]
pub struct Watched {
    request: DeleteRequest,
    deletion: OnceLock<Option<Deletion>>,
}

impl Watched {
    pub(super) fn new(request: DeleteRequest) -> Arc<Self> {
        Arc::new(Watched { request, deletion: OnceLock::new() })
    }
}

impl Deletes {
    /// The processed requests in whose time range a push has lines. There are usually none.
    pub fn reached_by(&self, tenant: &str, batch: &PushBatch) -> Vec<Arc<Watched>> {
        let state = self.state.get();
        let Some(watched) = state.watched.get(tenant) else { return Vec::new() };

        let spans =
            batch.streams().iter().filter_map(|stream| batch.span_within(stream, &(i64::MIN..i64::MAX)));
        let (first, last) =
            spans.fold((i64::MAX, i64::MIN), |all, span| (all.0.min(span.0), all.1.max(span.1)));
        watched.iter().filter(|one| one.request.start <= last && first <= one.request.end).cloned().collect()
    }

    /// Those of these requests that match a line of the push. It blocks.
    pub fn matching(&self, watched: &[Arc<Watched>], batch: &PushBatch) -> Vec<Name> {
        let matches = |one: &&Arc<Watched>| {
            let deletion = one.deletion.get_or_init(|| self.compile(&one.request).ok());
            deletion.as_ref().is_none_or(|deletion| covers_any_line(deletion, batch))
        };

        watched.iter().filter(matches).map(|one| one.request.name()).collect()
    }

    /// Records that matching lines are about to be stored, so that these requests never run again on their own.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn note_new_lines(&self, names: &[Name]) -> Result<(), DeleteError> {
        if injected::is("deletes-new-lines") {
            return Ok(());
        }

        let now = self.env.clock.now();
        self.change(|requests| {
            for name in names {
                requests.get_mut(name).into_iter().for_each(|request| request.note_new_lines(now));
            }
            Ok(())
        })
        .await
    }

    /// Begins another round of these requests, because a pack with matching lines has turned up in a store that other nodes
    /// write to. `knows_all` says that no node is out of reach, which may have accepted new lines.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn reopen_for_pack(&self, names: &[Name], knows_all: bool) -> Result<(), DeleteError> {
        let now = self.env.clock.now();

        self.change(|requests| {
            for name in names {
                requests
                    .get_mut(name)
                    .into_iter()
                    .for_each(|request| request.on_returned_pack(knows_all, now));
            }
            Ok(())
        })
        .await
    }

    /// Prepares the first start in a cluster of a node that has run alone. A founder's requests become those of the cluster. Any
    /// other node drops its own, and keeps its logs apart from the cluster's requests.
    ///
    /// # Errors
    /// The node has a request that is not processed, or a file cannot be written.
    pub async fn enter_cluster(&self, is_founder: bool) -> anyhow::Result<()> {
        let now = self.env.clock.now();
        let is_over = |request: &DeleteRequest| request.is_cancelled() || request.confirmed_at("").is_some();

        if is_founder {
            let adopt = |requests: &mut Requests| {
                for request in requests.values_mut() {
                    if let Some(at) = request.confirmed_at("").or(request.finished_at()) {
                        request.confirm(&self.me, at);
                        request.finish(at);
                    }
                }
                Ok(())
            };
            return Ok(self.change(adopt).await?);
        }
        if self.arrival.get().is_some() || injected::is("mixes-requests-at-join") {
            return Ok(());
        }

        let pending = self.known().into_values().find(|request| !is_over(request));
        ensure!(
            pending.is_none(),
            "this node cannot join a cluster while its delete request `{}` is not processed, because that would delete the \
             cluster's lines too; remove the folder `cluster` from the data directory, start the node without the cluster's \
             settings, and join after the request is processed or cancelled",
            pending.map(|request| request.id).unwrap_or_default()
        );
        self.change(|requests| {
            requests.clear();
            Ok(())
        })
        .await?;

        let days = self.days_at_start.get().into_iter().flatten().map(|day| day.0).collect();
        let arrival = self.arrival.get_or_init(|| Arrival { at: now, days }).clone();
        ARRIVAL
            .write(&self.env, Some(arrival))
            .await
            .context("failed to record the days that this node brings")
    }

    /// Reads what [`Self::enter_cluster`] has recorded. A node that runs alone again forgets it.
    pub(super) async fn load_arrival(&self) {
        let env = self.env.clone();
        let is_alone = self.me.is_empty();
        let load = move || {
            let arrival = ARRIVAL.load_blocking(&env.data_dir).ok().flatten().flatten()?;
            if is_alone {
                let _ = ARRIVAL.write_blocking(&env.data_dir, &None);
            }
            (!is_alone).then_some(arrival)
        };

        if let Some(arrival) = self.env.exec.run(Lane::Disk, load).await {
            self.arrival.get_or_init(|| arrival);
        }
    }

    /// Handles the requests that are older than this node's membership, and that it has just heard of.
    pub(super) fn meet_older_requests(&self, requests: &mut Requests, known: &Requests) {
        let Some(arrival) = self.arrival.get() else { return };
        let days: Vec<Day> = arrival.days.iter().copied().map(Day).collect();
        let now = self.env.clock.now();

        for (name, request) in requests {
            if known.contains_key(name) || request.created_at > arrival.at || request.is_cancelled() {
                continue;
            }

            let has_brought_lines = self.covers_any(request, &days, now);
            if has_brought_lines {
                request.note_new_lines(now);
            }
            match request.finished_at() {
                Some(at) => request.confirm(&self.me, at),
                None if has_brought_lines => request.hold(now),
                None => {}
            }
        }
    }

    /// Describes the requests that wait for an operator. `scope` limits them to some tenants and a time range.
    pub fn held(&self, scope: impl Fn(&str, TimeRange) -> bool) -> Vec<String> {
        let state = self.state.get();
        let held =
            state.held.iter().filter(|one| scope(&one.tenant, TimeRange { first: one.start, last: one.end }));

        held.map(|request| {
            format!(
                "the delete request `{}` of tenant `{}` is held, because it cannot tell its lines from others that arrived \
                 later; results may include lines that it should have deleted",
                request.id, request.tenant
            )
        })
        .collect()
    }

    /// Gives up the held requests, and returns their names.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn give_up_held(&self) -> Result<Vec<Name>, DeleteError> {
        let now = self.env.clock.now();

        self.change(|requests| {
            let mut names = Vec::new();
            for request in requests.values_mut().filter(|request| request.is_held()) {
                request.give_up(now);
                names.push(request.name());
            }
            Ok(names)
        })
        .await
    }
}

fn covers_any_line(deletion: &Deletion, batch: &PushBatch) -> bool {
    batch.streams().iter().filter(|stream| deletion.selects(stream.labels())).any(|stream| {
        let labels: Vec<(&str, &str)> = stream.labels().iter().collect();
        let mut of_stream = deletion.stream(&labels);
        let mut is_covered = false;

        batch.for_each_entry(stream, |entry| is_covered = is_covered || of_stream.covers(&entry));
        is_covered
    })
}
