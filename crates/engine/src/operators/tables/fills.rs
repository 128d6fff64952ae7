//! A reader that is added to an existing table gets all its rows once.
//!
//! Only such a reader has marks. They exist from the start that has found it new, and are set by the batch that has filled it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use millpond_connector::error::Result;
use millpond_connector::source::{PartitionPosition, Use};
use millpond_state::{StateStore, hash};

use super::skips::Skips;
use crate::compute::rdd::{Rdd, RddEnv};
use crate::graph::fingerprint::{Fingerprint, of_view};
use crate::graph::run::BatchRun;
use crate::graph::stream::DStream;
use crate::operators::calls::{CallBook, each_batch};
use crate::operators::program::Program;
use crate::operators::state::{ADDED, AnyOperator, Stateful};

pub(crate) const RENAME_READER: &str = "Give the reader a new name, and empty the copy that it has written";

/// What a reader gets of its table in a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Share {
    /// The batch is from before the reader.
    Nothing,
    All,
    Changes,
}

/// One stream of a table.
pub(crate) struct Fill {
    /// The name of the table, at an address of its own.
    pub(crate) stream: Arc<str>,
    /// Set if the stream has a reader with a name.
    marks: OnceLock<Arc<Stateful<()>>>,
    /// Set for the differences of a table.
    pub(super) skips: OnceLock<Arc<Skips>>,
    is_new: AtomicBool,
    outside: Arc<CallBook>,
    memo: usize,
}

impl Fill {
    pub(super) fn register(table: &DStream<'_, ()>) -> Arc<Self> {
        Fill::of(table, &table.label)
    }

    fn of<T>(table: &DStream<'_, T>, name: &str) -> Arc<Self> {
        let (graph, slide_ms) = (&table.graph, table.slide_ms);
        let (stream, outside, memo) = (Arc::from(name), graph.outside(), graph.next_memo());
        let (marks, skips, is_new) = Default::default();
        let fill = Arc::new(Fill { stream, marks, skips, is_new, outside, memo });
        let own = fill.clone();
        let mark = each_batch(&table.label, move |run| match own.marks.get() {
            Some(marks) if run.env.is_slide(slide_ms) && own.share(run)? == Share::All => set_marks(marks, &run.env),
            _ => Ok(()),
        });
        graph.with_program(|parts| {
            parts.graph.upkeep.push(mark);
            parts.tables.fills.push(fill.clone());
        });
        fill
    }

    pub(crate) fn share(&self, run: &BatchRun) -> Result<Share> {
        run.once(self.memo, || {
            Ok(match self.marks.get().filter(|marks| marks.operator().is_ok_and(|marks| marks.keys() == 0)) {
                None => Share::Changes,
                Some(marks) if !run.is_missed && self.outside.claim(marks.name(), run.env.batch)? => Share::All,
                Some(_) => Share::Nothing,
            })
        })
    }

    /// Decides at a start whether the readers are new.
    pub(crate) fn compare(&self, earlier: &Fingerprint, parts: &Program) -> Result<()> {
        let (table, readers) = (&*self.stream, parts.readers_of(&self.stream));
        let (old, new): (Vec<_>, Vec<_>) =
            readers.into_iter().partition(|reader| earlier.0.contains_key(&*reader.name));
        // In a view, each table has its own role.
        for name in earlier.0.keys().filter(|name| of_view(name).is_some()) {
            let [were, are] = [earlier, &parts.graph.fingerprint].map(|program| program.inputs_of(name));
            if were != are && are.first() == Some(&table) {
                let detail = format!("`{name}` has the rows of the tables {were:?}, and reads {are:?} now");
                parts.graph.refuse_change(&detail, "Give the view a new name")?;
            }
        }
        for name in old.iter().map(|reader| &reader.name) {
            let (were, are) = (earlier.tables_before(name), parts.graph.fingerprint.tables_before(name));
            if let Some(was) = were.difference(&are).next().filter(|_| !were.contains(table)) {
                let detail = format!("`{name}` has the rows of `{was}`, and reads `{table}` now");
                parts.graph.refuse_change(&detail, RENAME_READER)?;
            } else if !were.is_empty() && !were.contains(table) && are.contains(table) && earlier.0.contains_key(table)
            {
                let detail =
                    format!("`{name}` does not get the existing rows of `{table}`, because it has run without them");
                parts.graph.refuse_change(&detail, RENAME_READER)?;
            }
        }
        let Some(first) = new.first().filter(|_| earlier.0.contains_key(table)) else { return Ok(()) };
        let is_like_a_new_sink = |was: &String| {
            new.iter().any(|reader| reader.kind == "sink" && parts.graph.fingerprint.0.get(&*reader.name) == Some(was))
        };
        let replaced = earlier
            .0
            .iter()
            .find(|(name, was)| !parts.graph.fingerprint.0.contains_key(*name) && is_like_a_new_sink(was));
        // A row that comes twice does a mirror no harm.
        let (why, remedy) = match (old.first(), replaced.filter(|_| !parts.tables.mirrors.contains(&first.name))) {
            (Some(old), _) => (
                format!("`{}` reads the same stream and has them already", old.name),
                "Call updates() or differences() once more for it",
            ),
            (_, Some((sink, _))) => (
                format!("it may be a new name for `{sink}`"),
                "Remove the old sink in one start, and add the new one in the next",
            ),
            _ => {
                self.is_new.store(true, Ordering::Relaxed);
                return Ok(());
            }
        };
        let detail = format!("`{}` does not get the existing rows of `{table}`, because {why}", first.name);
        parts.graph.refuse_change(&detail, remedy)
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(FirstRecord)]
impl<T: Clone + Send + Sync + 'static> DStream<'_, T> {
    /// Adds a record to the first batch of the operator that follows. It is public for the views of SQL.
    pub fn beginning_with(self, record: T) -> Self {
        let fill = Fill::of(&self, self.upstream.first().unwrap_or(&self.label));
        fill.is_new.store(true, Ordering::Relaxed);
        let (upstream, is_here) =
            (self.as_upstream().operator(fill.stream.clone()), !self.graph.is_elsewhere(&self.scope));
        let first = DStream::new(self.graph(), self.label.clone(), upstream, move |run| {
            let is_first = fill.share(run)? == Share::All && is_here;
            Ok(Rdd::of_partitions(run.env.clone(), Vec::from_iter(is_first.then(|| vec![record.clone()]))))
        });
        first.in_scope(self.scope.clone()).union(self)
    }
}

impl AnyOperator for Fill {
    fn name(&self) -> &str {
        self.marks.get().map_or("", |marks| marks.name())
    }

    fn open(&self, store: &StateStore) -> Result<()> {
        let marks = self.marks.get().filter(|marks| self.is_new.load(Ordering::Relaxed) || marks.is_in(store));
        marks.map_or(Ok(()), |marks| marks.open(store))
    }

    fn tables(&self) -> Vec<&str> {
        Vec::from_iter(self.marks.get().filter(|_| self.is_new.load(Ordering::Relaxed)).map(|marks| marks.name()))
    }

    fn close(&self) {
        self.marks.get().into_iter().for_each(|marks| marks.close());
    }
}

/// Leaves a mark in every shard, so that each task has some after a rescale.
pub(super) fn set_marks(marks: &Stateful<()>, env: &RddEnv) -> Result<()> {
    let marks = marks.operator()?;
    let mut rows: Vec<_> = (0..env.partitions).map(|partition| marks.partition(partition)).collect();
    for shard in 0..=u8::MAX {
        let hash = hash::beside(u64::from(shard) << 56, &[shard]);
        let rows = &mut rows[hash::partition_of(hash, env.shards, env.partitions)];
        let slot = rows.slot(hash, &[shard]);
        rows.put(slot, Some(()));
    }
    rows.iter_mut().try_for_each(|rows| Ok(rows.commit_task()?))
}

impl Program {
    /// Returns whether a source of several tables has yet to copy the rows of `table` after these positions.
    pub(crate) fn will_copy(&self, source: &str, table: &str, positions: &[PartitionPosition]) -> bool {
        let in_source = self.tables.joins.iter().find(|of| *of.name == *table).and_then(|of| of.in_source.as_deref());
        let source = self.graph.sources.iter().find(|of| **of.name() == *source);
        source.zip(in_source).is_some_and(|(source, name)| source.lacks_table(name, positions))
    }

    /// Does what needs all readers of the tables.
    pub(crate) fn finish_tables(&mut self) {
        let mut readers = Vec::new();
        for fill in self.tables.fills.clone() {
            let Some(reader) = self.readers_of(&fill.stream).first().map(|reader| reader.name.clone()) else {
                continue;
            };
            let number = readers.iter().filter(|other| **other == reader).count();
            fill.marks.get_or_init(|| Stateful::new::<u8>(format!("{reader}/{number}{ADDED}").into(), "marks"));
            if let Some(skips) = fill.skips.get() {
                skips.name_after(&format!("{reader}/{number}"));
                self.state.operators.push(skips.clone());
            }
            readers.push(reader);
            self.state.operators.push(fill);
        }
        for table in self.tables.joins.iter().rev() {
            for (source, name) in table.of_rows.intersection(&table.of_streams).zip(&table.in_source) {
                self.graph.sources[*source].expect_use(Use::JoinedTable(name));
            }
        }
    }
}
