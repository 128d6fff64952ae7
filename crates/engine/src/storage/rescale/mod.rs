//! Another number of tasks: a new application continues the state of one that has stopped.
//!
//! Each new task makes its first checkpoint from the last checkpoints of the old ones, and from the records that were on their way
//! through a shuffle. From then on it is a task like any other, and does not look at the old application again.
//!
//! - `shares` says which old tasks have the keys of a new one, and refuses what cannot be divided
//! - `sinks` asks the new program's sinks whether they would take it
//! - `seal` ends the old application for good, so that no record is processed by both
//! - `mark` keeps the new application from beginning a task without state
//! - `saved` keeps a copy of the old tasks, to which an application can go back
//! - `assemble` makes the first checkpoint

mod assemble;
pub(crate) mod mark;
pub(crate) mod saved;
mod seal;
mod shares;
mod sinks;

pub(crate) use sinks::NewSinks;

use std::sync::{Arc, Mutex, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::checkpoints::{Checkpoints, Stored};
use super::directory::{TRANSFER, path_of};
use super::record::TaskHistory;
use crate::operators::program::Program;
use crate::operators::shuffle::earlier::Earlier;
use crate::protocol::manifest::Manifest;
use crate::protocol::routes::Routes;
use crate::protocol::settings::Settings;
use millpond_connector::cluster::{ClusterStorage, Task, TaskStorage};
use millpond_connector::error::{Error, Result};

/// Describes the program for several tasks.
pub(crate) type Divided = Box<dyn Fn(&Earlier) -> Result<Program> + Send + Sync>;

/// The application that this one continues. The tasks of a process share it.
pub(crate) struct Predecessor {
    application: String,
    storage: ClusterStorage,
    /// The savepoint to continue, in place of its last state.
    savepoint: Option<String>,
    /// If a single task continues several: its program as the first of them would have it.
    divided: Option<Divided>,
    /// `None` once they are checked.
    sinks: Mutex<Option<NewSinks>>,
    /// Its tasks, once all are sealed.
    sealed: Mutex<Option<Arc<[OldTask]>>>,
}

/// A task of the predecessor after its last batch.
#[derive(Clone)]
struct OldTask {
    task: Task,
    /// The savepoint that it comes from.
    savepoint: Option<String>,
    checkpoint: Stored,
    manifest: Manifest,
    is_sealed: bool,
}

/// The program of a new task.
#[derive(Clone, Copy)]
struct NewProgram<'a> {
    parts: &'a Program,
    /// Has the shuffles of the old tasks, and knows the homes of their keys. It differs from `parts` only if one task continues several.
    divided: &'a Program,
}

impl NewProgram<'_> {
    fn merges_all(self) -> bool {
        self.divided.graph.is_divided && !self.parts.graph.is_divided
    }
}

impl Predecessor {
    pub(crate) fn new(
        application: &str,
        storage: ClusterStorage,
        savepoint: Option<String>,
        divided: Option<Divided>,
        sinks: NewSinks,
    ) -> Self {
        let sinks = Mutex::new(Some(sinks));
        Predecessor {
            application: application.to_owned(),
            storage,
            savepoint,
            divided,
            sinks,
            sealed: Mutex::default(),
        }
    }

    /// Returns its id, and its number of tasks.
    pub(crate) fn size(&self) -> (&str, u32) {
        (&self.application, self.storage.count)
    }

    /// Returns the deployment of a task that continues old ones, of which `first` is the first one's. Its first half says what it
    /// continues. Processes that assemble the task at the same time make the same state, so they agree on it.
    fn deployment(&self, task: &Task, first: [u8; 16]) -> [u8; 16] {
        let mark = xxh3_64(format!("{}\n{}", self.application, task.id()).as_bytes());
        (u128::from(mark) << 64 | u128::from(xxh3_64(&first))).to_be_bytes()
    }

    fn is_continued_by(&self, task: &Task, deployment: [u8; 16]) -> bool {
        deployment[..8] == self.deployment(task, [0; 16])[..8]
    }

    /// Refuses a task that has begun without the state of this application. Both could run otherwise.
    pub(crate) fn check_continued(&self, task: &Task, manifest: &Manifest) -> Result<()> {
        if self.is_continued_by(task, manifest.deployment) {
            return Ok(());
        }
        Err(Error::configuration(format!(
            "rescale_from(\"{}\", ..): {task} has been started without this call, and has not continued that application. Choose an \
             application id and a directory that are new",
            self.application
        )))
    }

    /// Brings the files of operators into the new store, unless the application has begun. The old store may be gone by then.
    pub(crate) fn copy_shared_files(&self, storage: &TaskStorage, parts: &Program) -> Result<()> {
        if parts.state.shared_files.is_empty() || mark::exists(storage)? {
            return Ok(());
        }
        let is_shared = |name: &str| parts.state.shared_files.iter().any(|prefix| name.starts_with(prefix));
        let (old, copied) =
            (Checkpoints::new(&self.storage.checkpoints), Checkpoints::new(&storage.checkpoints).list(is_shared)?);
        for name in old.list(is_shared)?.into_keys().filter(|name| !copied.contains_key(name)) {
            if let Some(file) = old.read(name.as_ref())? {
                storage.checkpoints.write_once(name.as_ref(), &file).map(drop)?;
            }
        }
        Ok(())
    }

    /// Connects when it is used, and disconnects when it is dropped.
    fn storage_of(&self, number: u32) -> TaskStorage {
        self.storage.of_task(&self.application, number)
    }

    /// Reads how an old task has ended. `heir` is any new one.
    fn look(&self, number: u32, heir: &Task) -> Result<OldTask> {
        match &self.savepoint {
            Some(name) => saved::look(&self.storage_of(number), name, &heir.application),
            None => seal::look(&self.storage_of(number), &heir.application),
        }
    }

    /// Returns how the old views are placed, unless the task has begun and knows that itself.
    pub(crate) fn earlier(&self, storage: &TaskStorage, settings: &Settings) -> Result<Earlier> {
        if TaskHistory::read_newest(&*storage.log)?.newest.is_some() {
            return Ok(Earlier::default());
        }
        let old = self.look(0, &storage.task).map_err(|error| self.at(error))?.manifest;
        let undivided = old.fingerprint.0.keys().filter(|_| self.storage.count == 1).cloned().collect();
        Ok(Earlier { undivided, ..Routes::stored(&old)?.of_views(settings) })
    }

    fn at(&self, error: Error) -> Error {
        error.context(format!("rescale_from(\"{}\", ..)", self.application))
    }

    /// Returns the old tasks, none of which can run again. They are sealed only if this program can continue all of them.
    fn sealed(&self, storage: &TaskStorage, settings: &Settings, program: NewProgram<'_>) -> Result<Arc<[OldTask]>> {
        let (task, scratch) = (&storage.task, path_of(settings)?.join(TRANSFER));
        let mut known = self.sealed.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = &*known {
            return Ok(known.clone());
        }
        let look = |number| self.look(number, task);
        let mut old: Vec<OldTask> = (0..self.storage.count).map(look).collect::<Result<_>>()?;
        shares::check(&old, settings, program)?;
        if old.iter().any(|old| !old.is_sealed) {
            Checkpoints::new(&self.storage.checkpoints).check_files(old.iter().map(|old| &old.checkpoint))?;
            // A sealed task could not catch up.
            if old.iter().all(|old| !old.is_sealed) {
                let check = |(number, old)| assemble::check_in_flight(&self.storage_of(number), old, program, &scratch);
                (0..).zip(&old).try_for_each(check)?;
                super::fit::check_sources(&old[0].manifest, program.parts)?;
                self.check_sinks(&old[0], &scratch)?;
            }
            self.copy_shared_files(storage, program.parts)?;
            mark::write(storage, &self.application)?;
            if self.savepoint.is_some() {
                let seen = &mut Default::default();
                seal::give_up(&self.storage, &self.application, &old[0].manifest, &task.application, seen)?;
            } else {
                for (number, old) in (0..).zip(&mut old).filter(|(_, old)| !old.is_sealed) {
                    *old = seal::seal(&self.storage_of(number), old, &task.application)?;
                }
            }
            tracing::info!(application = self.application, "the application is ended; this one continues it");
        }
        Ok(known.insert(old.into()).clone())
    }
}
