//! Which parts read a stream, and whether they take results that replace each other for new facts.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::Term;

use super::shuffle::inbox::INHERITED;
use super::state::AnyOperator;
use super::tables::{Fill, RENAME_READER};
use crate::graph::Graph;
use crate::graph::fingerprint::{Fingerprint, of_view};
use crate::graph::lineage::Results;
use crate::graph::part_info::PartInfo;
use crate::graph::stream::DStream;
use crate::operators::program::Program;

const INTO_TABLE: Term = Term("into_table", "to_table");
const WITH_INVERSE: Term =
    Term("Use reduce_by_key_and_window_incremental", "Pass an inverse to reduce_by_key_and_window");

#[derive(Default)]
pub(crate) struct Replacements {
    /// The streams in which a record replaces the last one of its key, as [`Program::readers_of`] takes them.
    streams: Vec<Arc<str>>,
    /// The windows whose slides repeat records.
    pub(crate) overlapping: Vec<Arc<str>>,
    accumulating: Vec<String>,
    /// The streams before and after each call of `as_events`, in the order of the calls.
    as_events: Vec<(Arc<str>, Arc<str>)>,
    /// The streams with the changes of a view, each with the name of that view.
    of_views: Vec<(Arc<str>, String)>,
    /// The tables whose input may have got new keys.
    pub(crate) rekeyed: Vec<String>,
    /// The tables, each with what it is made of.
    pub(crate) tables: Vec<(String, Results)>,
}

impl Program {
    /// Returns the first sinks and operators with state behind a stream.
    ///
    /// `stream` is the name that it has as its upstream. Its address counts, which tells the streams of one table apart.
    pub(crate) fn readers_of(&self, stream: &Arc<str>) -> Vec<&PartInfo> {
        self.readers_through(stream, &self.replacements.as_events)
    }

    /// Like [`readers_of`](Self::readers_of). Follows only these calls of `as_events`.
    fn readers_through(&self, stream: &Arc<str>, as_events: &[(Arc<str>, Arc<str>)]) -> Vec<&PartInfo> {
        let has = |streams: &[&Arc<str>], one| streams.iter().any(|stream| Arc::ptr_eq(one, stream));
        let (mut streams, mut shuffles, mut readers) = (vec![stream], Vec::new(), Vec::new());
        let is_shuffle =
            |name: &&str| self.shuffles.inboxes.iter().any(|inbox| inbox.name().strip_suffix(INHERITED) == Some(name));
        for part in &self.graph.named {
            for (before, after) in as_events {
                if has(&streams, before) && !has(&streams, after) {
                    streams.push(after);
                }
            }
            let reads = part.upstream.iter().any(|read| has(&streams, read));
            let passes_on = reads && ["operator", "map_async", "map_recorded"].contains(&&*part.kind);
            match part.name.strip_suffix(".out").filter(is_shuffle) {
                _ if passes_on || shuffles.contains(&&*part.name) => streams.push(&part.name),
                _ if !reads => {}
                Some(shuffle) => shuffles.push(shuffle),
                None => readers.push(part),
            }
        }
        readers
    }

    /// Finds the readers whose changes do not add up to their view, because one of the two is new.
    pub(crate) fn compare_views(&self, earlier: &Fingerprint) -> Result<()> {
        let views = |program: &Fingerprint| {
            BTreeSet::from_iter(program.0.keys().filter_map(|name| Some(of_view(name)?.0.to_owned())))
        };
        let (were, are) = (views(earlier), views(&self.graph.fingerprint));
        for (stream, view) in &self.replacements.of_views {
            for PartInfo { name, .. } in self.readers_of(stream) {
                match (were.contains(view), earlier.0.contains_key(&**name), were.difference(&are).next()) {
                    (true, false, _) => {
                        let detail = format!("`{name}` gets only the later changes of `{view}`");
                        self.graph.refuse_change(&detail, "Give the view a new name too")?;
                    }
                    (false, true, Some(was)) => {
                        let detail = format!("`{name}` may have the rows of `{was}`, and reads `{view}` now");
                        self.graph.refuse_change(&detail, RENAME_READER)?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Refuses the chains in which a result that replaces or repeats another would count as a new fact.
    pub(crate) fn check_replacements(&self) -> Result<()> {
        let Replacements { streams, overlapping, accumulating, rekeyed, tables, .. } = &self.replacements;
        let refuse = |problem: String, remedy: &str| {
            Err(Error::configuration(format!(
                "{problem}. {remedy}. If each record is a fact of its own, call as_events() on the stream before it"
            )))
        };
        let readers = |stream| self.readers_through(stream, &[]).into_iter().map(|part| &*part.name);
        let accumulator_of = |stream| readers(stream).find(|name| accumulating.iter().any(|known| known == name));
        let is_by_hand = |table: &str| self.graph.fingerprint.join_of(table).is_none();
        for window in overlapping {
            if let Some(name) = accumulator_of(window) {
                let problem = format!("`{name}` would count a record once for each slide in which `{window}` has it");
                return refuse(problem, "Give it the stream before the window");
            }
        }
        for stream in streams {
            if let Some(name) = accumulator_of(stream) {
                let problem =
                    format!("`{name}` would count each result of `{stream}`, although it replaces an earlier one");
                let remedy = format!("Make the results a table with {INTO_TABLE}, and use its group_by");
                return refuse(problem, &remedy);
            }
        }
        for (name, results) in tables.iter().filter(|(name, _)| is_by_hand(name)) {
            match results {
                Results::Unknown | Results::Replacing(_) => {}
                Results::Filtered(of) => {
                    let problem = format!("`{name}` would keep a result of `{of}` if a step drops the next one");
                    return refuse(problem, "Make the table first, and use its filter");
                }
                Results::OfWindow(window) => {
                    let remedy = format!("{WITH_INVERSE}, so that its keys stay, and use the filter of the table");
                    return refuse(format!("`{name}` would keep the keys that have left `{window}`"), &remedy);
                }
            }
        }
        for Fill { stream, .. } in self.tables.fills.iter().map(|fill| &**fill) {
            if let Some(name) =
                readers(stream).find(|name| rekeyed.iter().any(|known| known == name) && is_by_hand(name))
            {
                let problem = format!(
                    "`{name}` would get the changes of `{stream}` in no particular order, so a key that changes hands could lose its row"
                );
                return refuse(problem, "Use key_by, filter or map of the table");
            }
        }
        Ok(())
    }
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphReplacements)]
impl Graph<'_> {
    /// Notes that an operator keeps only the `n` best values of each key.
    pub fn set_top(&self, name: &str, n: usize) {
        self.accumulates(name);
        self.with_parts(|parts| parts.fingerprint.set_top(name, n));
    }

    /// Notes that an operator takes each record for a new fact.
    pub fn accumulates(&self, name: &str) {
        self.with_program(|parts| parts.replacements.accumulating.push(name.to_owned()));
    }

    /// Returns the parts whose records replace each other.
    pub fn readers_of_replacements(&self) -> Vec<String> {
        self.with_program(|parts| {
            let readers = parts.replacements.streams.iter().flat_map(|stream| parts.readers_of(stream));
            readers.map(|part| part.name.to_string()).collect()
        })
    }
}

impl<T> DStream<'_, T> {
    /// Says that each record is a fact of its own, like `toStream` in Kafka Streams. It changes neither records nor stored state.
    ///
    /// Running totals and the updates of a table replace each other, and overlapping windows repeat their records. Without this
    /// call, opening the context fails if an operator accumulates such results, or if a table of them would keep stale rows.
    ///
    /// ```
    /// # fn f(transfers: millpond::DStream<'_, (String, i64)>) {
    /// let balances = transfers.fold_state("balances", 0, |balance, cents| balance + cents);
    /// let highest = balances.as_events().fold_state("highest", 0, i64::max);
    /// # }
    /// ```
    pub fn as_events(mut self) -> Self {
        self.lineage.results = Results::Unknown;
        // The same names keep the fingerprint. Their new addresses tell this handle from others of the stream.
        for stream in &mut self.upstream {
            let before = std::mem::replace(stream, Arc::from(&**stream));
            self.graph.with_program(|parts| parts.replacements.as_events.push((before, stream.clone())));
        }
        self
    }

    /// Notes that each record replaces the last one of its key.
    pub(crate) fn replacing(mut self) -> Self {
        self.lineage.results = self.upstream.first().cloned().map(Results::Replacing).unwrap_or_default();
        self.graph.with_program(|parts| parts.replacements.streams.extend(self.upstream.iter().cloned()));
        self
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(ViewChanges)]
impl<T> DStream<'_, T> {
    /// Notes that the records are the changes of a view's rows.
    pub fn changes_of(self, view: &str) -> Self {
        let streams = self.upstream.iter().map(|stream| (stream.clone(), view.to_owned()));
        self.graph.with_program(|parts| parts.replacements.of_views.extend(streams));
        self
    }
}
