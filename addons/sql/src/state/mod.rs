//! [`StateTables`]: read-only SQL over the newest checkpoints of applications.
//!
//! `layouts` lists the tables of an operator, `items` reads their rows, `scan` and `datums` make columns of them, and `catalog`
//! names them. `worker` runs a query on its own thread, `rows` receives the result, and `format` writes it.

mod catalog;
mod datums;
mod format;
mod items;
mod layouts;
mod planning;
mod rows;
mod scan;
mod worker;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use datafusion::common::ParamValues;
use datafusion::logical_expr::LogicalPlan;
use datafusion::prelude::SessionContext;
use millpond::inspect::{SavedState, read_state};
use millpond::{Error, Result, Running};

use self::worker::{Job, Slots};
use crate::engine;
use millpond::extend::RunningCheckpoints;

pub use format::Format;
pub use rows::Rows;

const CATALOG: &str = "millpond";
/// The schema of the first directory.
const DEFAULT_SCHEMA: &str = "public";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps the deadline within the range of the clock.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The state of applications as tables: one for each stateful operator that is not [`hidden`](millpond::DStream::hidden).
///
/// Each query reads the newest checkpoint of each directory, and changes nothing. The application may be running. Clones share
/// one session. At most four of their queries run at once, and others wait.
///
/// ```
/// use millpond_sql::{Format, StateTables};
///
/// fn print_growth() -> millpond::Result<()> {
///     let tables = StateTables::new("shop.pond")?.attach("before", "savepoint")?.timeout(millpond::seconds(10));
///     let rows = tables.query("select key, n.value - b.value from counts n join before.counts b using (key)")?;
///     rows.write(Format::Table, &mut std::io::stdout())
/// }
/// ```
#[derive(Clone)]
#[must_use]
pub struct StateTables {
    session: SessionContext,
    /// Each with the name of its schema.
    places: Vec<(String, Place)>,
    timeout: Duration,
    memory_limit_bytes: u64,
    is_cancelled: Arc<AtomicBool>,
    slots: Arc<Slots>,
}

/// Where an application has its checkpoints.
#[derive(Clone, Debug)]
enum Place {
    Directory(PathBuf),
    Cluster(Running),
}

impl Place {
    /// Returns the newest one of each task.
    fn read(&self) -> Result<Vec<SavedState>> {
        match self {
            Place::Directory(directory) => Ok(vec![read_state(directory)?]),
            Place::Cluster(running) => running.saved_states(),
        }
    }
}

impl fmt::Debug for StateTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StateTables").field(&self.places).finish()
    }
}

impl StateTables {
    /// Creates the tables of an application's directory, or of a savepoint. Only queries read it.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if DataFusion cannot be set up.
    pub fn new(directory: impl Into<PathBuf>) -> Result<Self> {
        Self::of(Place::Directory(directory.into()))
    }

    /// Creates tables that have the rows of all tasks of a cluster, wherever they run. Each query fetches the newest checkpoints of the
    /// tasks in other processes from the store, so the rows of different tasks can be from different batches.
    ///
    /// # Errors
    /// The same as [`new`](Self::new).
    pub fn of_cluster(running: &Running) -> Result<Self> {
        Self::of(Place::Cluster(running.clone()))
    }

    fn of(place: Place) -> Result<Self> {
        let config =
            engine::config().with_information_schema(true).with_default_catalog_and_schema(CATALOG, DEFAULT_SCHEMA);
        let memory_limit_bytes = engine::DEFAULT_MEMORY_LIMIT_BYTES;
        Ok(StateTables {
            session: engine::session(config, engine::environment(memory_limit_bytes).map_err(engine::refused)?),
            places: vec![(DEFAULT_SCHEMA.into(), place)],
            timeout: DEFAULT_TIMEOUT,
            memory_limit_bytes,
            is_cancelled: Arc::default(),
            slots: Arc::default(),
        })
    }

    /// Adds another directory, whose tables are named `name.operator`. This begins a new [`session`](Self::session).
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if the name is taken.
    pub fn attach(mut self, name: &str, directory: impl Into<PathBuf>) -> Result<Self> {
        if name == "information_schema" || self.places.iter().any(|(taken, _)| taken == name) {
            return Err(Error::configuration(format!(
                "the name `{name}` is taken. Attach the directory under another one"
            )));
        }
        // Earlier clones must not see the new tables.
        self.session = StateTables::new("")?.session;
        self.places.push((name.into(), Place::Directory(directory.into())));
        Ok(self)
    }

    /// Maximum time from the start of a query to its last row. A query keeps the files of its checkpoint on the disk. Default:
    /// 60 seconds.
    pub fn timeout(self, timeout: Duration) -> Self {
        StateTables { timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// Maximum memory for the groups, joins and sorts of one query. Default: 512 MiB.
    pub fn memory_limit_bytes(self, bytes: u64) -> Self {
        StateTables { memory_limit_bytes: bytes, ..self }
    }

    /// Cancels queries while this flag is set, for example by a signal handler.
    pub fn cancel_on(self, flag: Arc<AtomicBool>) -> Self {
        StateTables { is_cancelled: flag, ..self }
    }

    /// Returns DataFusion's session, to add functions or schemas to it. Its catalog is named `millpond`.
    pub fn session(&self) -> &SessionContext {
        &self.session
    }

    /// Starts a query, and blocks until it is planned.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if it is invalid or not a query.
    /// [`Retry`](millpond::ErrorKind::Retry) after the time limit. Errors of [`read_state`].
    pub fn query(&self, sql: &str) -> Result<Rows> {
        self.query_with(sql, ParamValues::List(Vec::new()))
    }

    /// Like [`query`](Self::query), with values for `$1`, `$2` and so on.
    ///
    /// # Errors
    /// The same as [`query`](Self::query).
    pub fn query_with(&self, sql: &str, parameters: ParamValues) -> Result<Rows> {
        worker::start(self, sql, Job::Run(parameters))
    }

    /// Plans a query without running it. The plan tells the types of its columns and parameters, and holds no checkpoint.
    ///
    /// # Errors
    /// The same as [`query`](Self::query).
    pub fn plan(&self, sql: &str) -> Result<LogicalPlan> {
        worker::start(self, sql, Job::Plan).map(Rows::into_plan)
    }

    /// Checks that a text is small enough to be parsed without a stack overflow, for a server that parses it first.
    ///
    /// # Errors
    /// [`Configuration`](millpond::ErrorKind::Configuration) if it has more than 4,000 words and operators.
    pub fn check_size(sql: &str) -> Result<()> {
        engine::checks::size(sql).map_err(engine::refused)
    }
}
