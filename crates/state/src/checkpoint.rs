//! Creates a snapshot, adds its new files to the snapshot store, publishes the manifest, then deletes old snapshots. A
//! full snapshot links the database's files. An incremental one has the files of the newest snapshot and the changes
//! since. Files that an earlier snapshot contains are neither read nor added again.

use crate::database::Database;
use crate::error::Result;
use crate::files;
use crate::freeze::ChangeFile;
use crate::live::LiveDirectory;
use crate::options::StoreOptions;
use crate::snapshot::{
    Manifest, OperatorRecord, Retention, Snapshot, SnapshotFile, SnapshotStore, checksum_file, refuse_bad,
};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Number of incremental snapshots after which a full one is made, because a restart has to apply all changes. Crashes during the
/// full ones can add as many again.
pub const CHANGES_LIMIT: usize = 8;
/// Number of merged table files that makes a full snapshot due. Until there is one, a crash undoes the compaction. A process that
/// dies every few seconds would repeat it in every life, and look up keys in ever more files.
const MERGED_TABLES: usize = 4;

/// Statistics of a published snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The batch of the snapshot.
    pub batch: u64,
    /// Whether it was made by adding changes to an earlier snapshot.
    pub incremental: bool,
    /// Number of files.
    pub files: usize,
    /// Total size in bytes.
    pub bytes: u64,
    /// Number of files that no earlier snapshot contains.
    pub new_files: usize,
    /// Size of those files and the manifest in bytes.
    pub new_bytes: u64,
    /// The oldest batch that has a snapshot. The log must be kept from there on.
    pub oldest_batch: u64,
    /// How long linking the files took. Nothing can be written behind during that time.
    pub link_time: Duration,
    /// Total duration.
    pub time: Duration,
}

/// The files of earlier checkpoints of this open store.
pub(crate) struct Checkpoints {
    /// The newest snapshot, if the database differs from it only by changes of values.
    newest: Option<Newest>,
    /// By name in the database, which never reuses a name while it is open.
    known: HashMap<String, SnapshotFile>,
    /// The table files that the database was seen to have since the last full snapshot.
    seen: HashSet<String>,
    retention: Retention,
    /// An incremental snapshot whose batch has not committed yet.
    pub(crate) prepared: Option<Staged>,
}

/// A snapshot whose files are in the store.
pub(crate) struct Staged {
    pub(crate) manifest: Manifest,
    added: Added,
    linked: Option<PathBuf>,
    was_tidy: bool,
    started: Instant,
    link_time: Duration,
}

struct Newest {
    files: Vec<SnapshotFile>,
    /// Number of incremental snapshots since the last full one.
    increments: usize,
    /// The operators, for the sizes of their tables.
    operators: Vec<OperatorRecord>,
}

/// What a snapshot consists of.
pub(crate) struct Content {
    operators: Vec<OperatorRecord>,
    started: Instant,
    link_time: Duration,
    files: Files,
}

enum Files {
    /// Files linked from the database into a directory.
    Linked(PathBuf),
    /// Those of the newest snapshot, and table files with changes.
    Changed { before: Vec<SnapshotFile>, changes: Vec<(String, PathBuf)> },
}

impl Checkpoints {
    pub(crate) fn new(restored: Option<&Snapshot>) -> Self {
        let files = restored.map(|snapshot| snapshot.manifest().needed().cloned().collect::<Vec<_>>());
        let tables = files.iter().flatten().filter(|file| file.is_table() && file.changes_of.is_none());
        let known = tables.map(|file| (file.live_name.clone(), file.clone())).collect();
        let newest = files.zip(restored).map(|(files, snapshot)| Newest {
            increments: files.iter().filter(|file| file.changes_of.is_some()).count(),
            files,
            operators: snapshot.manifest().operators.clone(),
        });
        Checkpoints { newest, known, seen: HashSet::new(), retention: Retention::default(), prepared: None }
    }

    /// Makes the next snapshot a full one, because the database changes in another way than by values.
    pub(crate) fn wants_full(&mut self) {
        (self.newest, self.prepared) = (None, None);
    }

    /// Returns whether the next snapshot should be replaced with a full one. `tables` are the table files of the database.
    pub(crate) fn is_full_due(&mut self, tables: HashSet<String>) -> bool {
        let merged = self.seen.difference(&tables).count();
        self.seen.extend(tables);
        merged >= MERGED_TABLES || self.newest.as_ref().is_none_or(|newest| newest.increments >= CHANGES_LIMIT)
    }

    /// Returns the newest snapshot with later changes, or `None` if only a full one will do.
    pub(crate) fn add(&self, changes: &[ChangeFile], operators: &mut Vec<OperatorRecord>) -> Option<Content> {
        let newest = self.newest.as_ref().filter(|newest| newest.increments < 2 * CHANGES_LIMIT)?;
        for operator in operators.iter_mut() {
            let before = newest.operators.iter().find(|before| before.name == operator.name);
            operator.table_bytes = before.map_or(0, |before| before.table_bytes);
        }
        let changes = changes.iter().map(|change| (change.operator.clone(), change.path.clone())).collect();
        let files = Files::Changed { before: newest.files.clone(), changes };
        let operators = std::mem::take(operators);
        Some(Content { operators, started: Instant::now(), link_time: Duration::ZERO, files })
    }

    /// Links the current files of the database, and updates the sizes of the operators' tables.
    pub(crate) fn link(
        &mut self,
        database: &Database,
        live: &LiveDirectory,
        operators: &mut Vec<OperatorRecord>,
    ) -> Result<Content> {
        let started = Instant::now();
        let directory = live.link();
        files::remove_directory(&directory)?;
        self.seen = database.table_names()?;
        database.link(&directory)?;
        let table_bytes = database.table_bytes()?;
        for operator in operators.iter_mut() {
            operator.table_bytes = table_bytes.get(&operator.name).copied().unwrap_or(0);
        }
        let (operators, link_time) = (std::mem::take(operators), started.elapsed());
        Ok(Content { operators, started, link_time, files: Files::Linked(directory) })
    }

    /// Adds the files of a snapshot to the store.
    pub(crate) fn stage(
        &mut self,
        content: Content,
        batch: u64,
        options: &StoreOptions,
        snapshots: &dyn SnapshotStore,
        meta: Vec<u8>,
    ) -> Result<Staged> {
        // Publishing this snapshot deletes the files of that one.
        self.prepared = None;
        millpond_connector::failpoints::reach(crate::failpoints::CHECKPOINT_LINKED);
        let was_tidy = self.retention.files_come();
        let mut added = Added::default();
        let (named, linked) = match content.files {
            Files::Linked(directory) => (self.add_linked(&directory, snapshots, &mut added)?, Some(directory)),
            Files::Changed { before, changes } => (add_changes(before, changes, batch, snapshots, &mut added)?, None),
        };
        let manifest = Manifest {
            batch,
            shards: options.shards,
            partitions: options.partitions as u32,
            operators: content.operators,
            files: named,
            meta,
        };
        Ok(Staged { manifest, added, linked, was_tidy, started: content.started, link_time: content.link_time })
    }

    pub(crate) fn publish(
        &mut self,
        staged: Staged,
        options: &StoreOptions,
        snapshots: &dyn SnapshotStore,
    ) -> Result<SnapshotInfo> {
        let Staged { manifest, added, linked, was_tidy, started, link_time } = staged;
        let batch = manifest.batch;
        refuse_bad(&manifest, &snapshots.bad()?)?;
        let encoded = manifest.encode()?;
        snapshots.publish(batch, &encoded)?;
        added.late.iter().try_for_each(|(name, path)| snapshots.put(name, path))?;
        // Only remembered after publishing: the store may lose files of an unpublished snapshot.
        if let Some(directory) = &linked {
            let tables = manifest.files.iter().filter(|file| file.is_table());
            self.known = tables.map(|file| (file.live_name.clone(), file.clone())).collect();
            files::remove_directory(directory)?;
        }
        let increments = match (&linked, &self.newest) {
            (None, Some(newest)) => newest.increments + 1,
            _ => 0,
        };
        let (files, operators) = (manifest.files.clone(), manifest.operators.clone());
        self.newest = Some(Newest { files, increments, operators });
        self.retention.all_named(was_tidy);
        self.retention.published(&manifest, linked.is_none());
        let oldest_batch = self.retention.apply(snapshots, &manifest, options.retained_snapshots)?;
        Ok(SnapshotInfo {
            batch,
            incremental: linked.is_none(),
            files: manifest.files.len(),
            bytes: manifest.bytes(),
            new_files: added.files,
            new_bytes: added.bytes + encoded.len() as u64,
            oldest_batch,
            link_time,
            time: started.elapsed(),
        })
    }

    /// Adds the new ones among the linked files to the snapshot store. Returns all.
    fn add_linked(
        &self,
        directory: &Path,
        snapshots: &dyn SnapshotStore,
        added: &mut Added,
    ) -> Result<Vec<SnapshotFile>> {
        let mut named = Vec::new();
        for live_name in files::names(directory)? {
            // All other files are logs, options that every start sets, and CURRENT, which a restart writes. CURRENT has
            // the same content in most checkpoints. They would share one file, and damage to it would affect them all.
            if !live_name.ends_with(".sst") && !live_name.starts_with("MANIFEST-") {
                continue;
            }
            let file = match self.known.get(&live_name) {
                Some(known) => known.clone(),
                None => {
                    let (stem, ending) = live_name.split_once('.').unwrap_or((&live_name, "meta"));
                    added.add(snapshots, directory.join(&live_name), stem, ending, live_name.clone())?
                }
            };
            named.push(file);
        }
        Ok(named)
    }
}

/// Adds table files with changes to the snapshot store. Returns them after the files `before`.
fn add_changes(
    before: Vec<SnapshotFile>,
    changes: Vec<(String, PathBuf)>,
    batch: u64,
    snapshots: &dyn SnapshotStore,
    added: &mut Added,
) -> Result<Vec<SnapshotFile>> {
    let mut named = before;
    for (number, (operator, path)) in changes.into_iter().enumerate() {
        let stem = format!("changes-{batch}-{number}");
        let live_name = format!("{stem}.sst");
        let file = added.add(snapshots, path, &stem, "sst", live_name)?;
        named.push(SnapshotFile { changes_of: Some(operator), ..file });
    }
    Ok(named)
}

/// What a checkpoint has added to the snapshot store.
#[derive(Default)]
struct Added {
    files: usize,
    bytes: u64,
    /// Negative control: files that are added after the manifest that lists them.
    late: Vec<(String, PathBuf)>,
}

impl Added {
    fn add(
        &mut self,
        snapshots: &dyn SnapshotStore,
        path: PathBuf,
        stem: &str,
        ending: &str,
        live_name: String,
    ) -> Result<SnapshotFile> {
        let (bytes, checksum) = checksum_file(&path)?;
        let name = format!("{stem}-{bytes:x}-{checksum:08x}.{ending}");
        if millpond_connector::controls::broken("break-manifest-before-files") {
            self.late.push((name.clone(), path));
        } else {
            snapshots.put(&name, &path)?;
        }
        self.files += 1;
        self.bytes += bytes;
        Ok(SnapshotFile { name, live_name, bytes, checksum, changes_of: None })
    }
}
