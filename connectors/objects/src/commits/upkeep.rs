//! Joins parts into an object, and deletes what is no longer needed.
//!
//! All of it follows from a committed entry. A process that was replaced therefore does only what its successor would do.

use std::path::PathBuf;

use millpond_connector::files::FileStore;
use millpond_connector::{Error, ErrorKind, Result};

use super::Target;
use super::entry::{Entry, Part};
use crate::format::StagedFiles;

/// Writes the shipment of an entry, and deletes `garbage` and the commits before the entry. Returns the entry.
pub(super) fn run(target: &Target, entry: Entry, garbage: &[PathBuf]) -> Result<Entry> {
    ship(target, &entry.parts[..entry.shipment])?;
    garbage.iter().try_for_each(|path| target.log.delete(path))?;
    for number in entry.cleaned..entry.number {
        // A fence stays for ever: it has the number that the process before it would write next.
        if number > entry.fence || Entry::read(&target.log, number)?.is_some_and(|old| old.fence != number) {
            target.log.delete(&Entry::path(number))?;
        }
    }
    Ok(entry)
}

fn ship(Target { files, log, format, task }: &Target, parts: &[Part]) -> Result<()> {
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else { return Ok(()) };
    millpond_connector::failpoints::reach(crate::failpoint::SHIPMENT_NOTED);
    let from = format!("{:013}-{:05}", first.batches_ms.0, first.index);
    let name =
        format!("batches-{from}-to-{:013}-{:05}-task-{task}.{}", last.batches_ms.1, last.index, format.extension());
    let content = |part: &Part| {
        log.read(part.path())?.filter(|bytes| bytes.len() as u64 == part.bytes).ok_or_else(|| {
            let path = log.root().join(part.path());
            let what = format!("{} has committed output, but is missing or damaged. Restore it", path.display());
            Error::new(ErrorKind::Restore, what)
        })
    };
    if let Some(table) = format.table() {
        let staged = StagedFiles { count: parts.len(), read: &|at| content(&parts[at]) };
        table.append(first.batches_ms.0..=last.batches_ms.1, staged)?;
    } else {
        format.ship(&mut parts.iter().map(content), files, &name)?;
    }
    millpond_connector::failpoints::reach(crate::failpoint::OBJECT_WRITTEN);
    Ok(())
}
