//! Which parts read a stream, and whether they take results that replace each other for new facts.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_connector::doubt::{Doubt, Doubts};
use millpond_connector::error::Result;

use super::delivery::links::Results;
use super::{AnyOperator, DStream, Fingerprint, Graph, GraphParts, INHERITED, PartInfo, of_view};

#[derive(Default)]
pub(super) struct Replacements {
    /// The streams in which a record replaces the last one of its key, as [`GraphParts::readers_of`] takes them.
    streams: Vec<Arc<str>>,
    /// The windows whose slides repeat records.
    pub(super) overlapping: Vec<Arc<str>>,
    accumulating: Vec<String>,
    /// The streams with the changes of a view, each with the name of that view.
    of_views: Vec<(Arc<str>, String)>,
    /// The tables whose input may have got new keys.
    pub(super) rekeyed: Vec<String>,
    /// The tables, each with what it is made of.
    pub(super) tables: Vec<(String, Results)>,
}

impl GraphParts {
    /// Returns the first sinks and operators with state behind a stream.
    ///
    /// `stream` is the name that it has as its upstream. Its address counts, which tells the streams of one table apart.
    pub(super) fn readers_of(&self, stream: &Arc<str>) -> Vec<&PartInfo> {
        let (mut streams, mut shuffles, mut readers) = (vec![stream], Vec::new(), Vec::new());
        let is_shuffle =
            |name: &&str| self.inboxes.iter().any(|inbox| inbox.name().strip_suffix(INHERITED) == Some(name));
        for part in &self.named {
            let reads = part.upstream.iter().any(|read| streams.iter().any(|stream| Arc::ptr_eq(read, stream)));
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

    fn readers_of_each<'p>(&'p self, streams: &'p [Arc<str>]) -> impl Iterator<Item = (&'p Arc<str>, &'p PartInfo)> {
        streams.iter().flat_map(|stream| self.readers_of(stream).into_iter().map(move |part| (stream, part)))
    }

    /// Finds the readers whose changes do not add up to their view, because one of the two is new.
    pub(crate) fn compare_views(&self, earlier: &Fingerprint) -> Result<()> {
        let views = |program: &Fingerprint| {
            BTreeSet::from_iter(program.0.keys().filter_map(|name| Some(of_view(name)?.0.to_owned())))
        };
        let (were, are) = (views(earlier), views(&self.fingerprint));
        for (stream, view) in &self.replacements.of_views {
            for PartInfo { name, .. } in self.readers_of(stream) {
                let doubts = self.doubts.at(name.clone());
                match (were.contains(view), earlier.0.contains_key(&**name), were.difference(&are).next()) {
                    (true, false, _) => {
                        let detail =
                            format!("`{name}` gets only the later changes of `{view}`. Give the view a new name too");
                        doubts.raise(Doubt::UNFILLED_READER, 1, detail)?;
                    }
                    (false, true, Some(was)) => {
                        let detail = format!("`{name}` may have the rows of `{was}`, and reads `{view}` now");
                        doubts.raise(Doubt::REPLACED_TABLE, 1, detail)?;
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    pub(super) fn doubt_replacements(&self) {
        let accumulates = |name: &str| self.replacements.accumulating.iter().any(|known| known == name);
        for (window, PartInfo { name, .. }) in self.readers_of_each(&self.replacements.overlapping) {
            let detail = format!("`{name}` counts a record once for each slide in which `{window}` has it");
            Doubts::here().at(name.clone()).note(Doubt::OVERLAPPING_WINDOWS, accumulates(name).into(), detail);
        }
        for (stream, PartInfo { name, .. }) in self.readers_of_each(&self.replacements.streams) {
            if accumulates(name) {
                let detail = format!("`{name}` counts each result of `{stream}`, although it replaces an earlier one");
                Doubts::here().at(name.clone()).note(Doubt::REPLACED_RESULTS, 1, detail);
            }
        }
        for (name, results) in
            self.replacements.tables.iter().filter(|(name, _)| self.fingerprint.join_of(name).is_none())
        {
            let (doubt, detail) = match results {
                Results::Unknown | Results::Replacing(_) => continue,
                Results::Filtered(of) => {
                    (Doubt::FILTERED_RESULTS, format!("a result of `{of}` if the next is left out"))
                }
                Results::OfWindow(window) => (Doubt::DEPARTED_KEYS, format!("the keys that have left `{window}`")),
            };
            Doubts::here().at(&**name).note(doubt, 1, format_args!("`{name}` keeps {detail}"));
        }
        for stream in self.fills.iter().map(|fill| &fill.stream) {
            for PartInfo { name, .. } in self.readers_of(stream) {
                if self.replacements.rekeyed.iter().any(|known| **known == **name)
                    && self.fingerprint.join_of(name).is_none()
                {
                    let detail =
                        format!("`{name}` gets the changes of different rows of `{stream}` in no particular order");
                    Doubts::here().at(name.clone()).note(Doubt::UNORDERED_CHANGES, 1, detail);
                }
            }
        }
    }
}

impl Graph<'_> {
    /// Notes that an operator takes each record for a new fact. It is public for the Python package.
    #[doc(hidden)]
    pub fn accumulates(&self, name: &str) {
        self.with_parts(|parts| parts.replacements.accumulating.push(name.to_owned()));
    }

    /// Returns the parts whose records replace each other. It is public for the test kit.
    #[doc(hidden)]
    pub fn readers_of_replacements(&self) -> Vec<String> {
        self.with_parts(|parts| {
            parts.readers_of_each(&parts.replacements.streams).map(|(_, part)| part.name.to_string()).collect()
        })
    }
}

impl<T> DStream<'_, T> {
    /// Notes that the records are the changes of a view's rows. It is public for SQL.
    #[doc(hidden)]
    pub fn changes_of(self, view: &str) -> Self {
        let streams = self.upstream.iter().map(|stream| (stream.clone(), view.to_owned()));
        self.graph.with_parts(|parts| parts.replacements.of_views.extend(streams));
        self
    }

    /// Notes that each record replaces the last one of its key.
    pub(super) fn replacing(mut self) -> Self {
        self.lineage.results = self.upstream.first().cloned().map(Results::Replacing).unwrap_or_default();
        self.graph.with_parts(|parts| parts.replacements.streams.extend(self.upstream.iter().cloned()));
        self
    }
}
