//! Judges entries whose file is gone, and forgets them.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::entry::{Cause, Entry, Reach, Rest};
use super::ledger::Ledger;
use super::place::Place;
use super::recognize::Undecided;
use super::report::{Report, lost};
use super::settings::Settings;
use millpond_connector::error::{Error, Result};
use millpond_connector::files::StoredFile;
use millpond_connector::source::DataLoss;

/// How long files are remembered that vanished with their directory. Its volume may be mounted again, or copied.
const MOVE_LIMIT: Duration = Duration::from_secs(7 * 24 * 3600);
/// The process keeps up to twice as many entries that the ledger has forgotten.
const FORGOTTEN_LIMIT: usize = 25_000;

/// Entries that only this process still knows, in case their files come back. The newer ones come first.
#[derive(Default)]
pub(super) struct Forgotten([HashMap<u64, Entry>; 2]);

impl Forgotten {
    pub(super) fn recall(&mut self, place: &Place, files: &[StoredFile], ledger: &mut Ledger) {
        for entries in self.0.iter_mut().filter(|entries| !entries.is_empty()) {
            ledger.entries.extend(files.iter().filter_map(|file| entries.remove(&key(place, file))));
        }
    }

    /// Takes the entries out of the ledger whose files have been gone for long enough.
    pub(super) fn take_from(&mut self, ledger: &mut Ledger, place: &Place, settings: &Settings, now_ms: u64) {
        let moved_ms = ledger.head.moved_ms;
        let is_over = |entry: &Entry| {
            entry.absence.filter(|absence| absence.is_judged).is_some_and(|absence| {
                let least = if absence.since_ms == moved_ms { MOVE_LIMIT } else { settings.quiet };
                !entry.is_begun() || absent_for(entry, now_ms) >= settings.remember.max(least)
            })
        };
        for entry in ledger.forget(is_over) {
            if self.0[0].len() >= FORGOTTEN_LIMIT {
                self.0[1] = std::mem::take(&mut self.0[0]);
            }
            if entry.is_begun() && entry.absence.is_some_and(|absence| absence.cause != Cause::Overwritten) {
                self.0[0].insert(key(place, &entry.file), entry);
            }
        }
    }
}

fn key(place: &Place, file: &StoredFile) -> u64 {
    let identity = place.identity(file).filter(|_| file.created_ns.is_some());
    identity.unwrap_or_else(|| xxh3_64_with_seed(file.path.as_os_str().as_encoded_bytes(), file.mtime_ns))
}

/// Returns the time since there was a sign of an entry's text.
fn absent_for(entry: &Entry, now_ms: u64) -> Duration {
    let since_ms = entry.absence.map_or(now_ms, |absence| absence.since_ms.max(entry.live.changed_ms));
    Duration::from_millis(now_ms.saturating_sub(since_ms))
}

/// Fails if a file of `withdrawn` plans no longer begins with what earlier batches have read.
pub(super) fn refuse_rewritten(entries: &[Entry], withdrawn: &BTreeMap<PathBuf, bool>, place: &Place) -> Result<()> {
    let is_rewritten = |entry: &&Entry| {
        let has_changed = entry.absence.is_some_and(|absence| !absence.is_judged && absence.cause != Cause::Gone);
        has_changed && entry.is_begun() && withdrawn.get(&entry.file.path) == Some(&true)
    };
    let Some(entry) = entries.iter().find(is_rewritten) else { return Ok(()) };
    Err(Error::configuration(format!(
        "{} has also changed in lines that are committed, which would count twice. Restore these lines byte for byte, or move the \
         file away and put only its other lines into one with a new name",
        place.full(&entry.file.path).display()
    )))
}

/// Reports what is lost with a file. A listing can miss a file that is being moved, so one that is gone gets some time.
///
/// # Errors
/// If the file was read in part, and the program does not accept the loss of the rest.
pub(super) fn judge(
    entry: &mut Entry,
    (place, settings): (&Place, &Settings),
    undecided: &Undecided,
    now_ms: u64,
    report: &mut Report,
) -> Result<()> {
    let Some(absence) = entry.absence.filter(|absence| !absence.is_judged) else { return Ok(()) };
    let path = &entry.file.path;
    let is_early = absence.cause != Cause::Overwritten && absent_for(entry, now_ms) < settings.quiet;
    if is_early || undecided.contains_key(path) {
        return Ok(());
    }
    let what = if absence.cause == Cause::Gone { "has gone" } else { "has changed" };
    let advice = "It is read from its beginning. Rotate a log by renaming it, or keep the copy beside it";
    match (absence.cause, entry.rest) {
        _ if entry.reach == Reach::Excluded || entry.file.size == 0 => {}
        (Cause::Overwritten, Rest::Nothing) => {
            let what = "was truncated or overwritten: lines that were added just before may be lost";
            report.incident(path, &format!("{what}, and lines that it still has count twice. {advice}"));
        }
        (Cause::Overwritten, _) => {
            report.loss(path, &format!("was truncated or overwritten, and unread lines are lost. {advice}"))
        }
        (Cause::Replaced, Rest::Nothing) if !entry.is_whole && entry.is_begun() => {
            let what =
                "was replaced, and its former content is not beside it: lines that were added just before may be lost";
            report.incident(path, &format!("{what}. {advice}"));
        }
        (_, Rest::Nothing) => {}
        (_, Rest::Backlog) if entry.is_begun() && settings.on_lost == DataLoss::Stop => {
            return Err(lost(&place.full(path), what));
        }
        _ => report.loss(
            path,
            &format!("{what} before all of it was read, and the rest is lost. Put it back to have it read"),
        ),
    }
    entry.absence.iter_mut().for_each(|absence| absence.is_judged = true);
    entry.live.is_dirty = true;
    Ok(())
}
