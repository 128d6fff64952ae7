//! The thread of a query over state. The caller only waits for messages, so its time limit holds whatever the query does.

use std::pin::pin;
use std::sync::mpsc::{self, SyncSender, TrySendError};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use datafusion::catalog::{MemorySchemaProvider, SchemaProvider};
use datafusion::common::ParamValues;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::StreamExt;
use millpond::inspect::{SavedState, read_state};
use millpond::{Error, ErrorKind, Result};
use tokio::sync::oneshot;

use super::rows::{Head, Inbox, Message, Rows};
use super::scan::{self, Entries};
use super::{CATALOG, StateTables};
use crate::engine::{self, Contents, Table, checks, failed, refused};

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
    let (worker, sql) = (Worker::new(tables, sender)?, sql.to_owned());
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

impl Worker {
    /// Waits for a free slot.
    fn new(tables: &StateTables, sender: SyncSender<Result<Message>>) -> Result<Self> {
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
        Ok(Worker { tables: tables.clone(), sender })
    }

    fn run(&self, sql: &str, job: Job, deadline: Instant, abandoned: oneshot::Receiver<()>) -> Result<()> {
        let states = self.tables.directories.iter().map(|(_, directory)| read_state(directory).map(Arc::new));
        let states = states.collect::<Result<Vec<_>>>()?;
        let time = states[0].batch();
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

    async fn answer(&self, sql: &str, job: Job, states: Vec<Arc<SavedState>>) -> Result<()> {
        let opaque_tables = self.update_catalog(&states)?;
        let as_of = states.iter().map(|state| state.batch()).collect();
        let session = self.tables.session.state();
        let plan = checks::plan_ad_hoc(&session, sql).await.map_err(refused)?;
        let Job::Run(parameters) = job else {
            let head = Head { schema: plan.schema().inner().clone(), plan, as_of, opaque_tables };
            self.send(Ok(Message::Head(Box::new(head)))).await;
            return Ok(());
        };
        let plan = plan.with_param_values(parameters).map_err(refused)?;
        let operators = session.create_physical_plan(&plan).await.and_then(interruptible).map_err(refused)?;
        // The plan stays here, because the caller's stack may be too small to drop it.
        let head = Head { schema: operators.schema(), plan: Default::default(), as_of, opaque_tables };
        self.send(Ok(Message::Head(Box::new(head)))).await;

        let contents = Contents(Box::new(move |table| scan::stream(states[table.origin].clone(), table.clone())));
        let task = engine::task(&session, contents, self.tables.memory_limit_bytes);
        let mut chunks = execute_stream(operators, task).map_err(failed)?;
        while let Some(chunk) = chunks.next().await {
            self.send(Ok(Message::Chunk(chunk.map_err(failed)?))).await;
        }
        Ok(())
    }

    /// Enters the operators of these checkpoints as tables. Returns those whose types are not known.
    fn update_catalog(&self, states: &[Arc<SavedState>]) -> Result<Vec<String>> {
        let catalog =
            self.tables.session.catalog(CATALOG).ok_or_else(|| Error::configuration("the catalog is gone"))?;
        let mut opaque = Vec::new();
        for (origin, state) in states.iter().enumerate() {
            let tables = MemorySchemaProvider::new();
            let operators = state.operators().iter().chain(state.panes());
            for name in operators.filter(|operator| !operator.hidden).map(|operator| &operator.name) {
                let Entries { schema, is_opaque, .. } = Entries::new(state, name)?;
                opaque.extend(is_opaque.then(|| name.clone()));
                let table = Table { origin, name: name.clone(), schema, projection: None };
                tables.register_table(name.clone(), Arc::new(table)).map_err(refused)?;
            }
            catalog.register_schema(&self.tables.directories[origin].0, Arc::new(tables)).map_err(refused)?;
        }
        Ok(opaque)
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
