//! Runs a job on the tables of a batch, before the executor scans the tasks that are left.

use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use grapevine_base::runtime::exec::{Exec, lock};

use super::batch::Batch;
use super::task::{TableTask, TableUse};
use crate::response::error::QueryError;
use crate::scan::cancellation::{CancelOnDrop, Cancellation, is_cancelled};
use crate::scan::executor::{Job, TURN_LINES};
use crate::scan::packs::Packs;
use crate::scan::scan_task::ScanTask;

/// The maximum number of table tasks in one turn on the pool, if they have few lines.
const TASKS_PER_TURN: usize = 32;

/// A job that can read tables.
pub(crate) trait TableJob: Job {
    fn table_use(&self) -> TableUse;

    /// Completes the tasks that a table decides, and returns the others.
    ///
    /// # Errors
    /// An error that ends the whole query.
    fn read_table(
        &self,
        packs: &Packs,
        table: TableTask,
        local: &mut Self::Local,
    ) -> Result<Vec<ScanTask>, QueryError>;
}

/// Runs a job on the tables of a batch, with one worker for each of `locals`. Returns the remaining tasks in no useful order, and
/// the workers' states.
///
/// # Errors
/// The first error that ends the query.
pub(crate) async fn read_tables<J: TableJob>(
    exec: &Exec,
    packs: &Arc<Packs>,
    job: &Arc<J>,
    batch: Batch,
    locals: Vec<J::Local>,
) -> Result<(Vec<ScanTask>, Vec<J::Local>), QueryError> {
    let (tables, mut tasks) = batch.into_tasks();
    let Some(tenant) = tables.first().map(|table| table.tasks[0].stream.tenant.clone()) else {
        return Ok((tasks, locals));
    };
    let queue = Arc::new(Mutex::new(tables));
    let cancel = CancelOnDrop(Cancellation::default());

    let workers = locals.into_iter().map(|local| async {
        let mut state: (J::Local, Vec<ScanTask>) = (local, Vec::new());

        while !lock(&queue).is_empty() {
            let (packs, job, own, cancellation) =
                (packs.clone(), job.clone(), queue.clone(), cancel.0.clone());
            let done =
                exec.run_scan(&tenant, move || cancellation.run(|| turn(&packs, &*job, &own, state))).await;

            // The query has failed, so the other workers stop too.
            state = done.inspect_err(|_| lock(&queue).clear())?;
        }
        Ok::<_, QueryError>(state)
    });

    let mut locals: Vec<J::Local> = Vec::new();
    for done in join_all(workers).await {
        let (local, rest) = done?;
        locals.push(local);
        tasks.extend(rest);
    }
    Ok((tasks, locals))
}

fn turn<J: TableJob>(
    packs: &Packs,
    job: &J,
    queue: &Mutex<Vec<TableTask>>,
    (mut local, mut rest): (J::Local, Vec<ScanTask>),
) -> Result<(J::Local, Vec<ScanTask>), QueryError> {
    let lines: u64 = J::scanner(&mut local).lines_read();

    for _ in 0..TASKS_PER_TURN {
        let Some(table) = lock(queue).pop() else { break };
        rest.extend(job.read_table(packs, table, &mut local)?);

        if is_cancelled() || J::scanner(&mut local).lines_read() > lines + TURN_LINES {
            break;
        }
    }
    Ok((local, rest))
}
