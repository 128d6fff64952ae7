//! The thread that joins small files, writes checkpoints, and deletes what has expired.
//!
//! None of it changes rows. It is therefore safe beside other programs that do the same, and a failure only logs a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use millpond_columns::vectors;
use millpond_connector::files::FileStore;
use millpond_connector::{Error, ErrorKind, Result};
use serde_json::Value;

use super::checkpoint;
use super::interval::DAY_MS;
use super::protocol::{self, FILE_RETENTION, LOG_RETENTION, retention_ms};
use super::replay::{self, State};
use super::snapshot::Snapshot;
use super::{actions, paths};
use crate::files::ObjectFiles;
use crate::table::data::{NewFile, check_exists, live_rows, open, read_vector};
use crate::table::{UNCOMMITTED_LIMIT_MS, now_ms, race};

/// Maximum size of the files that become one. Each has less than a quarter of it.
const JOINED_LIMIT_BYTES: u64 = 128 << 20;
/// Time after which a compaction commits what it has joined, and leaves the rest to the next one.
const COMPACTION_LIMIT_MS: i64 = 30_000;
/// Without `delta.checkpointInterval`, the versions between two checkpoints follow their size, within these limits.
const CHECKPOINT_VERSIONS: (u64, u64) = (10, 200);
const ACTIONS_PER_VERSION: u64 = 250;
/// Maximum time between two cleanups. Each lists the whole table.
const CLEANUP_INTERVAL_MS: i64 = DAY_MS / 4;

/// Works until it is dropped.
pub(super) struct Upkeep {
    files: ObjectFiles,
    thread: Option<(SyncSender<()>, JoinHandle<()>)>,
}

struct Work {
    snapshot: Snapshot,
    writer: String,
    fence: u64,
    compaction_files: usize,
    room_bytes: u64,
    cleaned_ms: i64,
}

impl Upkeep {
    pub(super) fn start(
        files: &ObjectFiles,
        writer: &str,
        fence: u64,
        compaction_files: usize,
        room_bytes: u64,
        commit_interval: Duration,
    ) -> Result<Self> {
        let snapshot = Snapshot::new(files.clone(), true);
        let work = Work { snapshot, writer: writer.to_owned(), fence, compaction_files, room_bytes, cleaned_ms: 0 };
        // Other tasks commit too, and do not wake it.
        let pause = commit_interval.clamp(Duration::from_secs(1), Duration::from_secs(60));
        let (wake, woken) = sync_channel(1);
        let thread = std::thread::Builder::new().name("millpond-delta".into()).spawn(move || work.run(&woken, pause));
        let cannot = |error| Error::new(ErrorKind::Retry, "cannot start the thread that compacts").with_source(error);
        Ok(Upkeep { files: files.clone(), thread: Some((wake, thread.map_err(cannot)?)) })
    }

    pub(super) fn wake(&self) {
        if let Some((wake, _)) = &self.thread {
            let _ = wake.try_send(());
        }
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        self.files.cancel();
        if let Some((wake, thread)) = self.thread.take() {
            drop(wake);
            let _ = thread.join();
        }
    }
}

impl Work {
    fn run(mut self, woken: &Receiver<()>, pause: Duration) {
        loop {
            for step in [Work::compact, Work::write_checkpoint, Work::clean] {
                let Err(error) = self.refresh().and_then(|()| step(&mut self)) else { continue };
                if error.kind() == ErrorKind::Stopped {
                    return;
                }
                tracing::warn!(%error, table = %self.snapshot.files.root().display(), "upkeep of a table is postponed");
            }
            if woken.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        }
    }

    fn refresh(&mut self) -> Result<()> {
        self.snapshot.refresh()?;
        if self.snapshot.marks(&self.writer).fence != self.fence {
            return Err(Error::new(ErrorKind::Stopped, "another process owns the task"));
        }
        protocol::check(&self.snapshot.state.protocol, &self.snapshot.state.metadata).map(drop)
    }

    /// Returns groups of files that each become one. Files of similar size are joined, so a row is rewritten only a few times.
    fn due_groups(&self) -> Vec<Vec<String>> {
        let prefix = paths::own_prefix(&self.snapshot.state.metadata);
        let limit_bytes = JOINED_LIMIT_BYTES.min(self.room_bytes);
        let mut classes = BTreeMap::<_, Vec<(&String, u64)>>::new();
        for (path, add) in &self.snapshot.state.added {
            let bytes = add["size"].as_u64().unwrap_or(u64::MAX);
            if bytes < limit_bytes / 4 && paths::file_name(path).starts_with(&prefix) {
                let class = (paths::family(path), add["partitionValues"].to_string(), bytes.max(1000).ilog10());
                classes.entry(class).or_default().push((path, bytes));
            }
        }
        let group = |files: Vec<(&String, u64)>| {
            let mut total = 0;
            let fitting = files.into_iter().take_while(|(_, bytes)| {
                total += bytes;
                total <= limit_bytes
            });
            fitting.take(1000).map(|(path, _)| path.clone()).collect()
        };
        classes.into_values().filter(|files| (2..=files.len()).contains(&self.compaction_files)).map(group).collect()
    }

    fn compact(&mut self) -> Result<()> {
        let (files, began_ms) = (self.snapshot.files.clone(), now_ms());
        let (mut joined, mut outcome) = (Vec::new(), Ok(()));
        for group in self.due_groups().into_iter().take_while(|_| now_ms() - began_ms < COMPACTION_LIMIT_MS) {
            // A damaged file must not keep other partitions from being compacted.
            match self.join(&group) {
                Ok(add) => {
                    joined.push((Vec::from_iter(group.iter().map(|path| self.snapshot.state.added[path].clone())), add))
                }
                Err(error) => outcome = Err(error),
            }
        }
        if joined.is_empty() {
            return outcome;
        }
        millpond_connector::failpoints::reach(crate::failpoint::TABLE_COMPACTED);
        for (_, add) in &joined {
            check_exists(&files, &replay::decode_path(add["add"]["path"].as_str().unwrap_or_default()))?;
        }
        race(&files, || {
            self.refresh()?;
            // If another writer has rewritten a file or marked its rows, the joined one would repeat its rows, or bring deleted ones back.
            joined.retain(|(group, _)| group.iter().all(|add| self.snapshot.state.has(add)));
            if joined.is_empty() || now_ms() - began_ms > UNCOMMITTED_LIMIT_MS {
                return Ok(Some(()));
            }
            let mut all = vec![actions::commit_info("OPTIMIZE", false)];
            for (group, add) in &joined {
                all.extend(group.iter().map(|old| actions::remove(old, false)).chain([add.clone()]));
            }
            Ok(self.snapshot.commit(all)?.then_some(()))
        })?;
        outcome
    }

    /// Writes the rows of these files into a new one. Returns the action that adds it.
    fn join(&self, group: &[String]) -> Result<Value> {
        let Snapshot { files, state: State { added, .. }, .. } = &self.snapshot;
        let first = open(files, &group[0])?;
        let mut joined = NewFile::new(first.schema().clone())?;
        let opened = std::iter::once(Ok(first)).chain(group[1..].iter().map(|path| open(files, path)));
        for (path, file) in group.iter().zip(opened) {
            let deleted = read_vector(files, &added[path]["deletionVector"])?;
            for rows in live_rows(file?, path, &deleted)? {
                files.check_cancelled()?;
                joined.write(&rows?)?;
            }
        }
        let file = joined.finish(files, paths::in_family(paths::family(&group[0]))?, Vec::new())?;
        Ok(actions::add(&file, &added[&group[0]]["partitionValues"], false))
    }

    fn write_checkpoint(&mut self) -> Result<()> {
        let snapshot = &mut self.snapshot;
        let versions = snapshot.state.metadata["configuration"]["delta.checkpointInterval"].as_str();
        let by_size =
            (snapshot.checkpoint_actions / ACTIONS_PER_VERSION).clamp(CHECKPOINT_VERSIONS.0, CHECKPOINT_VERSIONS.1);
        let versions = versions.and_then(|text| text.parse().ok()).unwrap_or(by_size).max(1);
        let version = snapshot.version.unwrap_or(0);
        if version - snapshot.checkpoint_version < versions {
            return Ok(());
        }
        // A tombstone stays a day longer than its file, so that a cleanup sees it expire.
        let expired_ms = now_ms() - DAY_MS - retention_ms(&snapshot.state.metadata, FILE_RETENTION)?;
        let written = checkpoint::write(snapshot, version, |remove| removed_ms(remove) > expired_ms);
        snapshot.checkpointed(version, written)
    }

    /// Deletes this sink's data files and vectors that were replaced long ago or never committed, and the expired part of the log.
    fn clean(&mut self) -> Result<()> {
        let (now_ms, kept_ms) = (now_ms(), retention_ms(&self.snapshot.state.metadata, FILE_RETENTION)?);
        if now_ms - self.cleaned_ms < kept_ms.min(CLEANUP_INTERVAL_MS) {
            return Ok(());
        }
        self.cleaned_ms = now_ms;
        let listed = self.snapshot.files.list(&mut |path| path.starts_with("_millpond"))?.into_iter();
        let ages_ms = listed.map(|file| (file.path.display().to_string(), now_ms - (file.mtime_ns / 1_000_000) as i64));
        let ages_ms: BTreeMap<String, i64> = ages_ms.collect();
        // The listing can take long.
        self.refresh()?;
        let Snapshot { files, state: State { metadata, added, .. }, .. } = &self.snapshot;
        let delete = |path: &String| files.check_cancelled().and_then(|()| files.delete(Path::new(path)));
        let mut outcome = Ok(());
        // By name, which is unique, because other programs may spell the directory differently.
        let live = BTreeSet::from_iter(added.values().flat_map(names_in));
        let mut removed: BTreeMap<&str, Option<i64>> =
            ages_ms.keys().map(|path| (paths::file_name(path), None)).collect();
        self.snapshot.each_removed(&mut |remove| {
            for name in names_in(remove) {
                removed.get_mut(&*name).into_iter().for_each(|ms| *ms = Some(removed_ms(remove)).max(*ms));
            }
            Ok(())
        })?;
        let (prefix, vectors) = (paths::own_prefix(metadata), paths::vector_folder(metadata));
        for (path, age_ms) in &ages_ms {
            let name = paths::file_name(path);
            let has_expired = match removed[name] {
                Some(removed_ms) => removed_ms <= now_ms - kept_ms,
                None => *age_ms > kept_ms.max(DAY_MS),
            };
            if has_expired && (name.starts_with(&prefix) || path.starts_with(&vectors)) && !live.contains(name) {
                // One protected file must not keep all others.
                outcome = outcome.and(delete(path));
            }
        }
        if metadata["configuration"]["delta.enableExpiredLogCleanup"].as_str().is_some_and(|on| on != "true") {
            return outcome;
        }
        // At least a day: a paused writer could otherwise commit a deleted version again.
        let kept_ms = retention_ms(metadata, LOG_RETENTION)?.max(DAY_MS);
        let log = ages_ms.into_iter().filter(|(path, _)| replay::version_of(path).is_some());
        let expired: Vec<String> = log.take_while(|(_, age_ms)| *age_ms > kept_ms).map(|(path, _)| path).collect();
        let first_kept = replay::newest_checkpoint(&expired).map_or(0, |(version, _)| version);
        // Oldest first, which `Snapshot::refresh` relies on.
        let is_before = |path: &&String| replay::version_of(path).is_some_and(|(version, _)| version < first_kept);
        expired.iter().filter(is_before).try_for_each(delete).and(outcome)
    }
}

/// Returns the names of the data file of an action, and of the file with its deletion vector.
fn names_in(action: &Value) -> impl Iterator<Item = String> + use<> {
    let paths = [action["path"].as_str().map(replay::decode_path), vectors::path_of(&action["deletionVector"])];
    paths.into_iter().flatten().map(|path| paths::file_name(&path).to_owned())
}

fn removed_ms(remove: &Value) -> i64 {
    remove["deletionTimestamp"].as_i64().unwrap_or(0)
}
