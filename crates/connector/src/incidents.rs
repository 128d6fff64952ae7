//! Counts incidents: records that an operator drops by definition, and troubles that no program can prevent (docs/run/watch.md).
//!
//! They never change a result. A task holds its counts back until it has succeeded, so that attempts and replays count once.

use std::cell::RefCell;
use std::fmt::{self, Display};
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

/// Maximum length of the detail of an incident.
const DETAIL_CHARS: usize = 1000;
/// Number of entries from which on a new topic, or another part, counts for its whole place.
const MOST_ENTRIES: usize = 1000;
/// Separates a place from a part of it, as in `orders:orders-eu`.
const PART: char = ':';

macro_rules! kinds {
    ($($kind:ident $name:literal $remedy:literal,)*) => {
        /// The kind of an incident.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Incident { $($kind,)* }

        impl Incident {
            /// Returns its name in the log and in metrics.
            pub fn name(self) -> &'static str {
                match self { $(Incident::$kind => $name,)* }
            }

            pub fn remedy(self) -> &'static str {
                match self { $(Incident::$kind => $remedy,)* }
            }
        }
    };
}

kinds! {
    UnmatchedRecords "unmatched_records" "A left join keeps them",
    LateRecords "late_records" "Keep them with split_late, or let the watermark wait longer",
    LateVersion "late_version" "Give `versioned` a longer delay",
    FileIncident "file_incident" "Rotate files by renaming them",
    UnknownPosition "unknown_position" "Compare the results with the sender's data",
    WrongClock "wrong_clock" "Check the clock of their producer, or raise at_most_ahead",
    UnnotedLogEnd "unnoted_log_end" "Check the disk",
    ContestedKey "contested_key" "Check that the key is unique",
    LaggingShuffle "lagging_shuffle" "Use event time, or `gather` before the window",
    MovedRowValue "moved_row_value" "Set REPLICA IDENTITY FULL for later updates, or use skip_columns",
    ResetModel "reset_model" "Filter extreme values",
}

/// How often an incident has occurred at one place. It contains no key and no value of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    pub kind: Incident,
    /// The name of a source, an operator or a sink.
    pub place: String,
    pub count: u64,
    /// What happened the first time.
    pub detail: String,
}

impl Counted {
    fn warn(&self) {
        let Counted { kind, place, detail, .. } = self;
        let text = crate::printable::line(format_args!("{} at `{place}`: {detail}. {}", kind.name(), kind.remedy()));
        if tracing::event_enabled!(target: "millpond::incident", tracing::Level::WARN) {
            tracing::warn!(target: "millpond::incident", "{text}");
        } else {
            // `eprintln` would panic if stderr is closed.
            let _ = std::io::stderr().write_all(format!("millpond: {text}\n").as_bytes());
        }
    }
}

/// Adds to the entry of an incident. Returns whether that is new.
fn add(all: &mut Vec<Counted>, mut more: Counted) -> bool {
    let find = |more: &Counted| all.iter().position(|known| (known.kind, &known.place) == (more.kind, &more.place));
    if all.len() >= MOST_ENTRIES && find(&more).is_none() {
        more.place.truncate(more.place.find(PART).unwrap_or(more.place.len()));
    }
    let known = find(&more);
    match known {
        Some(at) => all[at].count += more.count,
        None => all.push(more),
    }
    known.is_none()
}

thread_local! {
    /// A thread that works for no context has counts of its own, so its incidents are still logged.
    static HERE: RefCell<Incidents> = RefCell::default();
}

/// Counts the incidents of one place in a context.
///
/// The engine sets it for the thread in each compute task, and in each call of a source or a sink. A connector hands
/// [`Incidents::here`] to its own threads.
#[derive(Clone, Default)]
pub struct Incidents {
    context: Arc<Context>,
    place: Arc<str>,
    /// The counts of work that may still be discarded. It holds `None` once the work has ended.
    held: Option<Arc<Mutex<Option<Vec<Counted>>>>>,
}

struct Context {
    counted: Mutex<Vec<Counted>>,
    /// For a task of a cluster, the process. It counts for all its tasks, and logs in their place.
    process: Option<Incidents>,
    process_id: u32,
}

impl Default for Context {
    fn default() -> Self {
        Context { counted: Mutex::default(), process: None, process_id: std::process::id() }
    }
}

impl Incidents {
    /// Creates the counts of one task of this process.
    pub fn of_task(&self) -> Self {
        Incidents { context: Arc::new(Context { process: Some(self.clone()), ..Context::default() }), ..self.clone() }
    }

    /// Returns those of the place for which this thread works.
    pub fn here() -> Self {
        HERE.with_borrow(Incidents::clone)
    }

    /// Changes the place for which this thread works.
    pub fn enter(place: &Arc<str>) {
        HERE.with_borrow_mut(|here| here.place = place.clone());
    }

    /// Returns the name of the source, operator or sink.
    pub fn place(&self) -> &str {
        &self.place
    }

    /// Returns those of another source, operator or sink.
    pub fn at(&self, place: impl Into<Arc<str>>) -> Self {
        Incidents { place: place.into(), ..self.clone() }
    }

    /// Returns those of a part of this place, such as a topic.
    pub fn part(&self, name: &str) -> Self {
        self.at(format!("{}{PART}{name}", self.place))
    }

    /// Counts an incident. `detail` says what has happened, in lower case and without a full stop. It may name columns, types and
    /// files, but no key and no value.
    #[inline]
    pub fn note(&self, kind: Incident, count: u64, detail: impl Display) {
        if count > 0 {
            self.note_some(kind, count, &detail);
        }
    }

    #[cold]
    fn note_some(&self, kind: Incident, count: u64, detail: &dyn Display) {
        let detail = detail.to_string().chars().take(DETAIL_CHARS).collect();
        self.keep([Counted { kind, place: self.place.to_string(), count, detail }]);
    }

    /// Runs `work` on this thread for this place. Returns what it has noted, which counts only if you [`keep`](Self::keep) it.
    pub fn watch<R>(&self, work: impl FnOnce() -> R) -> (R, Vec<Counted>) {
        let held = Arc::new(Mutex::new(Some(Vec::new())));
        let watch = Watch { outer: HERE.replace(Incidents { held: Some(held.clone()), ..self.clone() }), held };
        (work(), lock(&watch.held).take().unwrap_or_default())
    }

    /// Like [`watch`](Self::watch), and keeps what is noted when `work` ends.
    pub fn run<R>(&self, work: impl FnOnce() -> R) -> R {
        let (result, noted) = self.watch(work);
        self.keep(noted);
        result
    }

    /// Counts incidents: for the watch from which this value was taken if it lasts, and otherwise for the context.
    pub fn keep(&self, noted: impl IntoIterator<Item = Counted>) {
        for more in noted {
            if self.held.as_ref().and_then(|held| lock(held).as_mut().map(|held| add(held, more.clone()))).is_some() {
                continue;
            }
            // A subscriber is the user's code, and must not run under the lock.
            let is_new = add(&mut lock(&self.context.counted), more.clone());
            match &self.context.process {
                Some(process) => process.keep([more]),
                // An inner join drops records all the time.
                None if is_new && more.kind != Incident::UnmatchedRecords => more.warn(),
                None => {}
            }
        }
    }

    /// Returns all incidents of the context so far, in the order of their first occurrence.
    pub fn counted(&self) -> Vec<Counted> {
        match self.context.counted.try_lock() {
            Ok(counted) => counted.clone(),
            // After a fork, the thread that holds the lock is gone.
            Err(TryLockError::WouldBlock) if self.context.process_id != std::process::id() => Vec::new(),
            Err(TryLockError::Poisoned(counted)) => counted.into_inner().clone(),
            Err(TryLockError::WouldBlock) => lock(&self.context.counted).clone(),
        }
    }
}

impl fmt::Debug for Incidents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Incidents({})", self.place)
    }
}

/// Restores what the thread had before, also after a panic.
struct Watch {
    outer: Incidents,
    held: Arc<Mutex<Option<Vec<Counted>>>>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        lock(&self.held).take();
        HERE.with_borrow_mut(|here| std::mem::swap(here, &mut self.outer));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discarded_work_does_not_count_and_a_process_counts_for_its_tasks() {
        let process = Incidents::default();
        let tasks = [process.of_task(), process.of_task()];
        for task in &tasks {
            assert_eq!(task.watch(|| Incidents::here().note(Incident::LateRecords, 1, "lost")).1.len(), 1);
            // As a source does for its own thread.
            let kept = task.run(|| {
                Incidents::here().note(Incident::LateRecords, 1, "first");
                Incidents::here()
            });
            kept.note(Incident::LateRecords, 2, "later");
        }
        let [task, all] = [&tasks[0], &process].map(|incidents| incidents.counted().remove(0));
        assert_eq!((task.count, all.count, &*all.detail), (3, 6, "first"));
    }

    #[test]
    fn parts_beyond_the_limit_count_for_their_place() {
        let incidents = Incidents::default().at("in");
        (0..1500).for_each(|topic| incidents.part(&topic.to_string()).note(Incident::UnmatchedRecords, 1, ""));
        let counted = incidents.counted();
        assert_eq!((counted.len(), &*counted[1000].place, counted[1000].count), (1001, "in", 500));
    }
}
