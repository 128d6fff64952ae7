//! Makes the ledger of a task from those of an application with other tasks.

use std::collections::BTreeMap;
use std::path::Path;

use millpond_connector::cluster::Task;
use millpond_connector::error::Result;
use millpond_connector::source::{FormerPositions, PartitionPosition};

use super::entry::{Entry, Live};
use super::ledger::Ledger;

/// Where files are divided by their text, each task gets all that were begun, and finds out which are its own when they have more.
pub(super) fn positions(
    former: FormerPositions<'_>,
    root: &Path,
    task: Option<&Task>,
) -> Result<Vec<PartitionPosition>> {
    let (mut ledger, mut furthest) = (Ledger::default(), BTreeMap::<_, Entry>::new());
    for (_, positions) in former {
        let old = Ledger::decode(positions, root)?;
        if old.head.shares_names {
            let is_own = |entry: &Entry| task.is_none_or(|task| task.has_name(&entry.file.path.to_string_lossy()));
            ledger.entries.extend(old.entries.into_iter().filter(is_own));
        } else {
            let mut links = BTreeMap::<_, u32>::new();
            for entry in old.entries.into_iter().filter(Entry::is_begun) {
                // A file may have been renamed between the stops of two tasks.
                let text = (entry.file.id, entry.file.created_ns, entry.absence.map(|_| entry.mark.head));
                let link = *links.entry(text).and_modify(|link| *link += 1).or_default();
                let known = furthest.entry((text, link)).or_insert_with(|| entry.clone());
                if (known.cursor.offset, known.mark.len) < (entry.cursor.offset, entry.mark.len) {
                    *known = entry;
                }
            }
        }
        if ledger.head.baseline.is_none() {
            ledger.head = old.head;
        }
    }
    ledger.entries.extend(furthest.into_values());
    for number in 0..ledger.entries.len() {
        ledger.entries[number].live = Live::default();
        ledger.store(number);
    }
    Ok(ledger.positions(usize::MAX, usize::MAX))
}
