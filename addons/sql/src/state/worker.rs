//! The thread of a query over state. The caller only waits for messages, so its time limit holds whatever the query does.

use std::pin::pin;
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use datafusion::common::ParamValues;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::StreamExt;
use millpond::inspect::SavedState;
use millpond::{Error, ErrorKind, Result};
use tokio::sync::oneshot;

use super::catalog::{Catalog, Directory};
use super::rows::{Head, Inbox, Message, Rows};
use super::{CATALOG, StateTables, planning};
use crate::engine::{self, Contents, failed, refused};

const MAX_RUNNING: usize = 4;
/// How long the worker waits before it offers a chunk to a slow reader again.
const SEND_PAUSE: Duration = Duration::from_millis(2);

pub(super) enum Job {
    Plan,
    Run(ParamValues),
}

/// Counts the running queries.
#[derive(Default)]
pub(super) struct Slots {
    running: Mutex<usize>,
    freed: Condvar,
}

struct Worker {
    tables: StateTables,
    sender: SyncSender<Result<Message>>,
    /// Lets work that blocks the thread notice that the caller has given up.
    interest: Weak<oneshot::Sender<()>>,
}

impl Drop for Worker {
    fn drop(&mut self) {
        *self.tables.slots.running.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        self.tables.slots.freed.notify_one();
    }
}

pub(super) fn start(tables: &StateTables, sql: &str, job: Job) -> Result<Rows> {
    let deadline = Instant::now() + tables.timeout;
    let (sender, receiver) = mpsc::sync_channel(2);
    let (interest, abandoned) = oneshot::channel();
    let interest = Arc::new(interest);
    let (worker, sql) = (Worker::new(tables, sender, Arc::downgrade(&interest))?, sql.to_owned());
    let work = move || {
        // Batches come first. Only on Linux does this affect one thread, and those that it starts.
        #[cfg(target_os = "linux")]
        let _ = rustix::process::nice(5);
        if let Err(error) = worker.run(&sql, job, deadline, abandoned) {
            let _ = worker.sender.try_send(Err(error));
        }
    };
    let thread = std::thread::Builder::new().name("sql".into()).stack_size(engine::PLANNER_STACK_BYTES);
    thread.spawn(work).map_err(|error| Error::new(ErrorKind::Retry, "cannot start a query").with_source(error))?;
    let (timeout, is_cancelled) = (tables.timeout, tables.is_cancelled.clone());
    Rows::new(Inbox { receiver, deadline, timeout, is_cancelled, _interest: interest })
}

fn oldest(tasks: &[SavedState]) -> millpond::BatchTime {
    tasks.iter().map(SavedState::batch).min().unwrap_or_default()
}

impl Worker {
    /// Waits for a free slot.
    fn new(
        tables: &StateTables,
        sender: SyncSender<Result<Message>>,
        interest: Weak<oneshot::Sender<()>>,
    ) -> Result<Self> {
        let running = tables.slots.running.lock().unwrap_or_else(PoisonError::into_inner);
        let waited = tables.slots.freed.wait_timeout_while(running, tables.timeout, |running| *running >= MAX_RUNNING);
        let (mut running, _) = waited.unwrap_or_else(PoisonError::into_inner);
        if *running >= MAX_RUNNING {
            return Err(Error::new(
                ErrorKind::Retry,
                format!("{MAX_RUNNING} other queries are running. Ask again later"),
            ));
        }
        *running += 1;
        Ok(Worker { tables: tables.clone(), sender, interest })
    }

    fn run(&self, sql: &str, job: Job, deadline: Instant, abandoned: oneshot::Receiver<()>) -> Result<()> {
        let states = self.tables.places.iter().map(|(_, place)| place.read());
        let states = states.collect::<Result<Vec<_>>>()?;
        let time = oldest(&states[0]);
        let answer = async {
            let outcome = self.answer(sql, job, states).await;
            self.send(outcome.map(|()| Message::End)).await;
        };
        let limited = async {
            futures::future::select(pin!(tokio::time::timeout_at(deadline.into(), abandoned)), Box::pin(answer)).await;
            Ok(())
        };
        engine::block_on(time, limited).map_err(failed)
    }

    async fn answer(&self, sql: &str, job: Job, states: Vec<Vec<SavedState>>) -> Result<()> {
        let as_of = states.iter().map(|tasks| oldest(tasks)).collect();
        let catalog = self.enter(states)?;
        let opaque_tables = catalog.opaque_tables();
        let session = self.tables.session.state();
        let plan = planning::plan(&session, sql).await.map_err(refused)?;
        let Job::Run(parameters) = job else {
            let plan = planning::described(plan, session);
            let head = Head { schema: plan.schema().inner().clone(), plan, as_of, opaque_tables };
            self.send(Ok(Message::Head(Box::new(head)))).await;
            return Ok(());
        };
        let plan = plan.with_param_values(parameters).map_err(refused)?;
        let operators = session.create_physical_plan(&plan).await.and_then(interruptible).map_err(refused)?;
        // The plan stays here, because the caller's stack may be too small to drop it.
        let head = Head { schema: operators.schema(), plan: Default::default(), as_of, opaque_tables };
        self.send(Ok(Message::Head(Box::new(head)))).await;

        // `information_schema` needs the catalog after the task is gone.
        let of_task = catalog.clone();
        let contents = Contents(Box::new(move |table| of_task.clone().stream(table.clone())));
        let task = engine::task(&session, contents, self.tables.memory_limit_bytes);
        let mut chunks = execute_stream(operators, task).map_err(failed)?;
        while let Some(chunk) = chunks.next().await {
            self.send(Ok(Message::Chunk(chunk.map_err(failed)?))).await;
        }
        Ok(())
    }

    /// Makes these checkpoints the tables of this thread.
    fn enter(&self, states: Vec<Vec<SavedState>>) -> Result<Arc<Catalog>> {
        let schemas =
            self.tables.session.catalog(CATALOG).ok_or_else(|| Error::configuration("the catalog is gone"))?;
        for (origin, (name, _)) in self.tables.places.iter().enumerate() {
            schemas.register_schema(name, Arc::new(Directory(origin))).map_err(refused)?;
        }
        let (interest, cancelled) =
            (self.interest.clone(), || Error::new(ErrorKind::Stopped, "the query was cancelled"));
        Ok(Catalog::enter(states, move || (interest.strong_count() > 0).then_some(()).ok_or_else(cancelled)))
    }

    /// Does not block the thread, so that the deadline also ends a query whose reader has stalled.
    async fn send(&self, mut message: Result<Message>) {
        while let Err(TrySendError::Full(unsent)) = self.sender.try_send(message) {
            message = unsent;
            tokio::time::sleep(SEND_PAUSE).await;
        }
    }
}

/// Lets every operator yield to the deadline. By default only scans do, and a join can output rows for hours between two reads.
fn interruptible(plan: Arc<dyn ExecutionPlan>) -> datafusion::error::Result<Arc<dyn ExecutionPlan>> {
    Ok(plan.transform_up(|node| Ok(Transformed::yes(Arc::new(CooperativeExec::new(node)) as _)))?.data)
}
