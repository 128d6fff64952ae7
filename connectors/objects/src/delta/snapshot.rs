//! [`Snapshot`]: the newest version of a table, read from a checkpoint and the commits after it.

use std::path::Path;

use millpond_connector::files::{FileStore, Finished};
use millpond_connector::{Error, ErrorKind, Result};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::replay::{self, State};
use super::{checkpoint, paths, protocol};
use crate::files::ObjectFiles;
use crate::table::{Marks, now_ms, unsupported};

pub(super) struct Snapshot {
    pub(super) files: ObjectFiles,
    /// `None` if there is no table.
    pub(super) version: Option<u64>,
    /// Hash of the commit of this version.
    hash: Option<u64>,
    pub(super) checkpoint_version: u64,
    pub(super) checkpoint_actions: u64,
    checkpoint_parts: Vec<String>,
    pub(super) state: State,
}

impl Snapshot {
    pub(super) fn new(files: ObjectFiles, has_files: bool) -> Self {
        Snapshot {
            files,
            version: None,
            hash: None,
            checkpoint_version: 0,
            checkpoint_actions: 0,
            checkpoint_parts: Vec::new(),
            state: State::new(has_files),
        }
    }

    pub(super) fn marks(&self, writer: &str) -> Marks {
        Marks::read(writer, |id| self.state.transactions.get(id)?["version"].as_u64())
    }

    fn next_version(&self) -> u64 {
        self.version.map_or(0, |version| version + 1)
    }

    /// Writes the next version, without applying it. Its first action is the `commitInfo`. Returns false if it exists.
    pub(super) fn commit(&self, mut actions: Vec<Value>) -> Result<bool> {
        self.files.check_cancelled()?;
        if let Some(version) =
            self.version.filter(|_| protocol::is_on(&self.state.metadata, "delta.enableInCommitTimestamps"))
        {
            // Each commit begins with its time, which must rise.
            let before = self.files.read(paths::commit(version))?.unwrap_or_default();
            let first = serde_json::Deserializer::from_slice(&before).into_iter::<Value>().flatten().next();
            let before_ms = first.and_then(|first| first["commitInfo"]["inCommitTimestamp"].as_i64());
            actions[0]["commitInfo"]["inCommitTimestamp"] = now_ms().max(before_ms.unwrap_or(0) + 1).into();
        }
        let lines: String = actions.iter().map(|action| format!("{action}\n")).collect();
        let path = paths::commit(self.next_version());
        Ok(self.files.write_once(Path::new(&path), lines.as_bytes())? == Finished::Created)
    }

    pub(super) fn refresh(&mut self) -> Result<()> {
        if let (Some(version), Some(hash)) = (self.version, self.hash) {
            // The next version is also missing if a cleanup has deleted it, or the table was replaced. Then this one is gone too.
            let known = self.read_commits().and_then(|()| self.hash_of(version));
            if matches!(known, Ok(Some(known)) if known == hash) {
                return Ok(());
            }
            self.hash = None;
            known?;
        }
        let mut loaded = Snapshot::new(self.files.clone(), self.state.has_files);
        loaded.load()?;
        *self = loaded;
        Ok(())
    }

    /// Passes on each tombstone.
    pub(super) fn each_removed(&self, each: &mut dyn FnMut(&Value) -> Result<()>) -> Result<()> {
        let state = &self.state;
        for part in &self.checkpoint_parts {
            checkpoint::read(&self.files, part, &["remove"], &mut |_, remove| {
                let counts = remove["path"].is_string() && !state.has(&remove);
                if counts && !state.removed.contains_key(&replay::file_id(&remove)) { each(&remove) } else { Ok(()) }
            })?;
        }
        state.removed.values().try_for_each(each)
    }

    /// Continues from a new checkpoint with this many actions. After an error, the next refresh looks for a sound one.
    pub(super) fn checkpointed(&mut self, version: u64, actions: Result<u64>) -> Result<()> {
        self.checkpoint_actions = actions.inspect_err(|_| self.hash = None)?;
        (self.checkpoint_version, self.checkpoint_parts) = (version, vec![paths::checkpoint(version)]);
        self.state.removed.clear();
        Ok(())
    }

    fn hash_of(&self, version: u64) -> Result<Option<u64>> {
        Ok(self.files.read(paths::commit(version))?.map(|content| xxh3_64(&content)))
    }

    fn load(&mut self) -> Result<()> {
        let hint = self.files.read(paths::LAST_CHECKPOINT)?;
        let hint = hint.and_then(|hint| serde_json::from_slice::<Value>(&hint).ok()?["version"].as_u64());
        let files = self.files.clone();
        let list = |version: u64| files.paths_after(replay::LOG, &format!("{version:020}"));
        let mut listed = list(hint.unwrap_or(0))?;
        if hint.is_some() && replay::newest_checkpoint(&listed).is_none() {
            listed = list(0)?;
        }
        let mut unreadable = None;
        while let Some((version, parts)) = replay::newest_checkpoint(&listed) {
            let has_files = self.state.has_files;
            let kinds = &["protocol", "metaData", "txn", "domainMetadata", "add"][..if has_files { 5 } else { 3 }];
            self.checkpoint_parts = parts.iter().map(|part| part.to_string()).collect();
            let read = |part| {
                self.checkpoint_actions += checkpoint::read(&files, part, kinds, &mut |kind, action| {
                    self.state.apply(kind, action);
                    Ok(())
                })?;
                Ok::<_, Error>(())
            };
            match parts.into_iter().try_for_each(read) {
                Err(error) if error.kind() == ErrorKind::Restore => {
                    // An earlier checkpoint and the commits since then say the same.
                    (*self, listed) = (Snapshot::new(files.clone(), has_files), list(0)?);
                    listed.retain(|path| {
                        replay::version_of(path).is_some_and(|(at, rest)| at < version || rest == "json")
                    });
                    unreadable.get_or_insert((version, error));
                }
                outcome => {
                    outcome?;
                    (self.version, self.checkpoint_version, self.hash) =
                        (Some(version), version, self.hash_of(version)?);
                    break;
                }
            }
        }
        self.read_commits()?;
        if let Some((_, error)) = unreadable.filter(|(version, _)| Some(*version) > self.version) {
            return Err(error);
        }
        let unread = listed.iter().filter_map(|path| replay::version_of(path));
        let unread: Vec<&str> =
            unread.filter(|(version, _)| Some(*version) > self.version).map(|(_, rest)| rest).collect();
        if unread.iter().any(|rest| rest.starts_with("checkpoint.") && rest.contains('-')) {
            return Err(unsupported("`v2Checkpoint`"));
        }
        if unread.contains(&"json") {
            // Not `Restore`: a cleanup can have deleted it since the listing.
            let what = format!("{} is missing. If this lasts, restore it", paths::commit(self.next_version()));
            return Err(Error::new(ErrorKind::Retry, what));
        }
        Ok(())
    }

    fn read_commits(&mut self) -> Result<()> {
        loop {
            self.files.check_cancelled()?;
            let path = paths::commit(self.next_version());
            let Some(content) = self.files.read(&path)? else { return Ok(()) };
            let damaged = || Error::new(ErrorKind::Restore, format!("{path} is damaged. Restore it"));
            self.state.apply_commit(&content).ok_or_else(damaged)?;
            (self.version, self.hash) = (Some(self.next_version()), Some(xxh3_64(&content)));
        }
    }
}
