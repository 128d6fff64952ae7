//! Invariants on disk and at the broker that must hold after any fault: the order of the three cursors, and no
//! leftovers after a graceful stop.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use millpond::BatchTime;
use millpond::inspect::inspect;
use millpond::sink::Cursor;
use millpond_state::{LocalSnapshotStore, Manifest, SnapshotStore};

use super::lineage::bytes_in;
use super::{Finding, Result, wait_until};
use crate::broker::KafkaBroker;
use crate::kafka_reader::read_end;

/// Maximum time until the markers of a committed transaction are written.
const MARKERS_LIMIT: Duration = Duration::from_secs(30);
/// Number of offsets to read at the end of the cursor topic, which contain the newest cursor of each sink.
const CURSOR_OFFSETS: i64 = 200;

/// What to check, and where.
///
/// ```no_run
/// use millpond_chaos::broker::KafkaBroker;
/// use millpond_chaos::{Invariants, Lineage, Point, Result, World, check_cursors, check_settled, kill_at};
///
/// fn killed_after_a_commit(broker: &KafkaBroker, lineage: &mut Lineage, world: &mut dyn World) -> Result<()> {
///     let directory = lineage.directory().to_owned();
///     let invariants = Invariants {
///         directory: &directory,
///         kafka: Some((broker, "visits.millpond-cursor", "visits")),
///         disk_limit_bytes: 100 << 20,
///     };
///     kill_at(lineage, world, Point::new("after-commit", 2), "")?;
///     check_cursors(&invariants)?;
///     // A killed process may leave files and an open transaction, so first let one stop gracefully.
///     lineage.finish(world)?;
///     check_settled(&invariants)
/// }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Invariants<'a> {
    /// The application's directory.
    pub directory: &'a Path,
    /// The broker that its Kafka sinks write to, the name of the cursor topic, and the transactional id.
    pub kafka: Option<(&'a KafkaBroker, &'a str, &'a str)>,
    /// Maximum size of the directory after a stop, in bytes.
    pub disk_limit_bytes: u64,
}

/// Checks that S <= C <= P while no process is running, using the newest checkpoint, every sink's own cursor, and the
/// log. Accepts a directory without a checkpoint.
///
/// # Errors
/// If the cursors are out of order or cannot be read.
pub fn check_cursors(invariants: &Invariants<'_>) -> Result<()> {
    let directory = invariants.directory;
    if !directory.join("checkpoints").join("manifests").read_dir().is_ok_and(|mut entries| entries.next().is_some()) {
        return Ok(());
    }
    let found = match inspect(directory) {
        Ok(found) => found,
        // The process died while creating the first checkpoint.
        Err(error) if error.to_string().contains("holds no checkpoint") => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    if !found.healthy {
        return Err(Finding::new(format!("{}: {}", directory.display(), found.problems.join("; "))));
    }
    let (s, p) = (found.snapshot, found.planned);
    let in_order = |who: &str, least: BatchTime, c: BatchTime| match least <= c && c <= p {
        true => Ok(()),
        false => Err(Finding::new(format!(
            "cursors out of order: {who} has committed {c}, the checkpoint is at {s}, the log at {p}"
        ))),
    };
    in_order("according to the directory, the slowest sink", s, found.committed.batch)?;
    let Some((broker, topic, _)) = invariants.kafka else { return Ok(()) };
    // A commit leaves out the sinks for which it has no output.
    let written = |name: &str| found.sinks.iter().find(|sink| sink.name == name).map_or(s, |sink| sink.written);
    // Readers see an acknowledged commit only after its markers are written, shortly afterwards.
    let behind = |cursors: &BTreeMap<String, BatchTime>| cursors.iter().any(|(sink, c)| *c < written(sink));
    let mut newest = BTreeMap::new();
    let _ = wait_until(MARKERS_LIMIT, "the cursors", || {
        newest = cursors(broker, topic)?;
        Ok((!behind(&newest)).then_some(()))
    });
    newest.into_iter().try_for_each(|(sink, c)| {
        in_order(&format!("according to its cursor at the broker, sink `{sink}`"), written(&sink), c)
    })
}

/// Returns the newest cursor of each sink in a cursor topic.
fn cursors(broker: &KafkaBroker, topic: &str) -> Result<BTreeMap<String, BatchTime>> {
    let records = read_end(broker.bootstrap_servers(), topic, CURSOR_OFFSETS, MARKERS_LIMIT)?.unwrap_or_default();
    let mut newest = BTreeMap::new();
    for record in records {
        let cursor = Cursor::decode(record.value.as_deref().unwrap_or_default())?;
        newest.insert(record.key_text(), cursor.batch);
    }
    Ok(newest)
}

/// Checks the state after a graceful stop: the application has no open transaction at the broker, its snapshot store
/// contains no unreferenced files, and the directory does not exceed its size limit.
///
/// # Errors
/// If there are leftovers.
pub fn check_settled(invariants: &Invariants<'_>) -> Result<()> {
    if let Some((broker, _, transactional_id)) = invariants.kafka {
        let open = broker.open_transactions()?;
        if let Some(open) = open.iter().find(|open| open.transactional_id == transactional_id) {
            return Err(Finding::new(format!("a transaction is still open after a graceful stop: {open:?}")));
        }
    }
    let checkpoints = invariants.directory.join("checkpoints");
    let store = LocalSnapshotStore::open_read_only(&checkpoints)?;
    let mut named = BTreeSet::new();
    for batch in store.batches()? {
        named.extend(Manifest::decode(&store.manifest(batch)?)?.files.into_iter().map(|file| file.name));
    }
    let mut left = Vec::new();
    for entry in fs::read_dir(checkpoints.join("files"))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !named.contains(&name) {
            left.push(name);
        }
    }
    if !left.is_empty() {
        return Err(Finding::new(format!(
            "files that no manifest names are left in {}: {left:?}",
            checkpoints.display()
        )));
    }
    let bytes = bytes_in(invariants.directory);
    match bytes <= invariants.disk_limit_bytes {
        true => Ok(()),
        false => Err(Finding::new(format!(
            "{} has grown to {bytes} bytes; expected at most {}",
            invariants.directory.display(),
            invariants.disk_limit_bytes
        ))),
    }
}
