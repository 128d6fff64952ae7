//! Carries out what the role decides for one process whose log is in a store. It is the owner from its start.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::error::Result;
use millpond_connector::files::FileStore;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::delete;

use super::join::mark;
use super::member::no_last_checkpoint;
use super::uploader::{Job, Log, Speed, Uploader};
use crate::operators::program::Program;
use crate::protocol::role::{CHANGED, Command, Event, Role};
use crate::runtime::mailbox::Reporter;
use crate::storage::directory::Directory;
use crate::storage::in_store::log::StoreLog;
use crate::storage::in_store::open::{UNFINISHED, mark_as_cache};
use crate::storage::journal::Journal;
use crate::threads::actor::{Runtime, Worker};

/// One of this many checkpoints without news is uploaded, so that the log stays short.
const IDLE_CHECKPOINTS: u32 = 200;

pub(crate) struct Alone {
    role: Role,
    pub(crate) log: Arc<StoreLog>,
    uploader: Worker<Job>,
    speed: Arc<Speed>,
    runtime: Runtime,
    directory: PathBuf,
    deployment: [u8; 16],
    /// Checkpoints since the last one that was meant for an upload.
    left_out: u32,
}

impl Alone {
    pub(crate) fn start(
        (store, log): (Arc<dyn FileStore>, Arc<StoreLog>),
        runtime: &Runtime,
        directory: &Directory,
        journal: &Journal,
        parts: &Program,
        reporter: Reporter,
    ) -> Result<Alone> {
        let (record, speed) = (log.record(), Arc::<Speed>::default());
        parts.graph.epoch.set(record.epoch);
        let uploader = Uploader::start(
            (store, Log::InStore(log.clone())),
            runtime,
            directory,
            journal,
            parts,
            speed.clone(),
            reporter,
        )?;
        uploader.send(Job::Inherit { checkpoints: record.checkpoints.clone(), runs: journal.runs.clone() });
        let directory = directory.path().to_owned();
        let mut role = Role::new(record.checkpoints.clone(), Duration::ZERO, |name| {
            name == CHANGED && directory.join(name).exists()
        });
        role.handle(Event::Claimed { checkpoints: record.checkpoints, cursor: None });
        Ok(Alone {
            role,
            log,
            uploader,
            speed,
            runtime: runtime.clone(),
            directory,
            deployment: journal.manifest.deployment,
            left_out: 0,
        })
    }

    /// Returns whether the store has no checkpoint yet.
    pub(crate) fn moves_in(&self) -> bool {
        !self.role.is_published()
    }

    /// Counts a checkpoint, and returns whether it is worth its requests.
    pub(crate) fn wants_upload(&mut self, has_news: bool) -> bool {
        self.left_out = if has_news { 0 } else { (self.left_out + 1) % IDLE_CHECKPOINTS };
        self.left_out == 0
    }

    pub(crate) fn handle(&mut self, event: Event) -> Result<()> {
        let is_uploaded = matches!(event, Event::Uploaded(Some(_)));
        for command in self.role.handle(event) {
            match command {
                Command::Mark(name) => mark(&self.directory, name)?,
                Command::Unmark(name) => delete(&self.directory.join(name))?,
                Command::AwaitSuccessor(_) => self.check_owner()?,
                Command::Upload => self.uploader.send(Job::Upload),
                Command::UploadNow => self.upload_now(Duration::MAX)?,
                Command::Retain(names) => self.uploader.send(Job::Retain(names)),
                Command::Report(_) | Command::GiveUp(_) => {}
            }
        }
        if is_uploaded { self.name_checkpoints() } else { Ok(()) }
    }

    fn upload_now(&mut self, limit: Duration) -> Result<()> {
        let newest = self.speed.upload_now(&self.uploader, &self.runtime, limit)?.pop();
        self.handle(Event::Uploaded(newest))
    }

    fn name_checkpoints(&mut self) -> Result<()> {
        if self.moves_in() {
            mark_as_cache(&self.directory, &self.log.record().run)?;
        }
        self.log.note(|record| {
            (record.deployment, record.checkpoints) = (self.deployment, self.role.checkpoints().to_vec())
        })?;
        delete(&self.directory.join("log"))?;
        self.handle(Event::Named)
    }

    /// Fails if another process has taken over, or if the store cannot tell.
    pub(crate) fn check_owner(&self) -> Result<()> {
        self.log.note(|_| ())
    }

    /// Uploads the last checkpoint if there is a time limit for it, and tells the next process that this one has ended. `finished` is
    /// the batch of that checkpoint if log and sinks have nothing left.
    pub(crate) fn leave(
        mut self,
        limit: Option<Result<Duration>>,
        finished: impl FnOnce() -> Option<BatchTime>,
    ) -> Result<()> {
        let is_due = limit.is_some();
        let uploaded = limit.map_or(Ok(()), |limit| self.upload_now(limit?));
        let committed = (is_due && uploaded.is_ok()).then(finished).flatten().unwrap_or(UNFINISHED);
        let noted = self.log.note(|record| record.committed = committed);
        self.speed.abandon(self.uploader);
        if is_due { uploaded.and(noted).map_err(|error| no_last_checkpoint().with_source(error)) } else { Ok(()) }
    }
}
