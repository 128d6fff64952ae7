//! The description of a program's graph in the checkpoint, used to detect changes.

use std::collections::{BTreeMap, BTreeSet};

use millpond_connector::error::{Error, Result};

/// The kind of a table.
pub(crate) const TABLE: &str = "as_table";
/// The kind of a join with the versions of a table.
pub(crate) const TABLE_JOIN: &str = "event_time_table_join";
/// Marks an operator whose keys are in the tasks that read their partitions.
pub(crate) const CO_PARTITIONED: &str = "[co-partitioned]";
/// Marks an operator whose keys are all in the first task.
pub(crate) const GATHERED: &str = "[gathered]";
/// Follows the name of a view in those of its operators.
pub(crate) const VIEW_PART: &str = ".sql-";
/// The kind of the part that says how a view reads stored rows. Pairs of hashes follow: what is read, and as what.
pub(crate) const READINGS: &str = "readings";
/// Marks a sink that commits behind the pipeline.
pub(crate) const TRAILING: &str = "[trailing]";
/// Precedes the number of best values that an operator keeps.
const TOP: &str = " [top ";

/// Splits the name of a part of a view into that of the view and the rest. Such parts are renamed and removed with their view.
pub(crate) fn of_view(name: &str) -> Option<(&str, &str)> {
    name.rfind(VIEW_PART).map(|at| name.split_at(at))
}

/// The named parts of a graph, each with its kind, parameters and upstream parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(crate) BTreeMap<String, String>);

impl Fingerprint {
    /// Returns this program without the parts that it has added to an earlier one.
    pub(crate) fn within(&self, earlier: &Fingerprint) -> Fingerprint {
        Fingerprint(self.0.clone().into_iter().filter(|(name, _)| earlier.0.contains_key(name)).collect())
    }

    /// Returns the fingerprint with renamed parts, including references to upstream parts.
    pub(crate) fn renamed(&self, new_name: &dyn Fn(&str) -> Option<String>) -> Fingerprint {
        let rename = |name: &str| new_name(name).unwrap_or_else(|| name.to_owned());
        let describe = |what: &str| match what.rsplit_once(" of ") {
            Some((what, upstream)) => {
                let upstream: Vec<String> = upstream.split(", ").map(rename).collect();
                let what = match *what.split('`').collect::<Vec<_>>() {
                    [kind, left, and, right, ""] if kind.starts_with(TABLE) => {
                        format!("{kind}`{}`{and}`{}`", rename(left), rename(right))
                    }
                    [kind, table, ""] if kind.starts_with(TABLE) => format!("{kind}`{}`", rename(table)),
                    _ => what.to_owned(),
                };
                format!("{what} of {}", upstream.join(", "))
            }
            None => what.to_owned(),
        };
        Fingerprint(self.0.iter().map(|(name, what)| (rename(name), describe(what))).collect())
    }

    pub(crate) fn has_views(&self) -> bool {
        self.0.keys().any(|name| of_view(name).is_some())
    }

    /// Returns the first word of a part's description: `kafka` for `kafka source orders`.
    pub(crate) fn kind_of(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.split(' ').next()
    }

    /// Returns whether a part is a trailing sink.
    pub(crate) fn trails(&self, name: &str) -> bool {
        self.0.get(name).and_then(|what| what.strip_prefix("sink ")).is_some_and(|rest| rest.starts_with(TRAILING))
    }

    /// Returns the kind and the inputs of a table that is made of others.
    pub(crate) fn join_of(&self, name: &str) -> Option<&str> {
        let what = self.0.get(name)?.strip_prefix(TABLE)?.trim_start();
        let what = what.strip_prefix(self.placement_of(name).unwrap_or_default())?.trim_start();
        Some(&what[..=what.rfind('`')?])
    }

    /// Returns what shapes the state of an operator over event time, of a table or of a view.
    pub(crate) fn settings_of(&self, name: &str) -> Option<&str> {
        let what = self.0.get(name)?;
        match what
            .strip_prefix("event_time_")
            .or(of_view(name).filter(|(_, part)| *part == ".sql-query").and(Some(what)))
        {
            // After the kind and before the streams that it reads.
            Some(what) => Some(what.split(" of ").next()?.split_once(' ').unwrap_or_default().1),
            None => (self.kind_of(name)? == TABLE).then(|| self.join_of(name).unwrap_or("no join")),
        }
    }

    /// Returns how many of its best values an operator keeps for each key.
    pub(crate) fn top_of(&self, name: &str) -> Option<usize> {
        let (_, after) = self.0.get(name)?.split(" of ").next()?.split_once(TOP)?;
        after.split_once(']')?.0.parse().ok()
    }

    /// Notes how many of its best values an operator keeps, after its other settings.
    pub(crate) fn set_top(&mut self, name: &str, n: usize) {
        if let Some(what) = self.0.get_mut(name) {
            what.insert_str(what.find(" of ").unwrap_or(what.len()), &format!("{TOP}{n}]"));
        }
    }

    /// Returns the new tables that lack what `earlier` has read, each with such a source.
    pub(crate) fn late_tables<'a>(
        &'a self,
        earlier: &'a Fingerprint,
        shuffles: BTreeSet<String>,
    ) -> impl Iterator<Item = (&'a str, &'a str)> {
        let is_new = |name: &&String| {
            self.kind_of(name) == Some(TABLE) && self.join_of(name).is_none() && !earlier.0.contains_key(*name)
        };
        self.0.keys().filter(is_new).filter_map(move |name| {
            // Another table passes its rows on.
            let is_table = |part: &str| part != name && self.kind_of(part) == Some(TABLE);
            let mut sources = self.ways_from(name, &shuffles, is_table).into_keys();
            Some((name.as_str(), sources.find(|source| earlier.0.contains_key(*source))?))
        })
    }

    fn shuffles(&self) -> BTreeSet<String> {
        self.0.keys().filter_map(|writer| writer.strip_suffix(".out").map(str::to_owned)).collect()
    }

    /// Returns the sources whose records reach a part without passing a table.
    pub(crate) fn streams_before<'a>(&'a self, name: &'a str) -> BTreeSet<&'a str> {
        let ways = self.ways_from(name, &self.shuffles(), |part| self.kind_of(part) == Some(TABLE));
        ways.into_keys().filter(|source| *source != name).collect()
    }

    /// Returns the last table on each way to a part.
    pub(crate) fn tables_before(&self, name: &str) -> BTreeSet<String> {
        let mut tables = BTreeSet::new();
        self.ways_from(name, &self.shuffles(), |part| {
            tables.extend((self.kind_of(part) == Some(TABLE)).then(|| part.to_owned()));
            tables.contains(part)
        });
        tables
    }

    /// Returns the tables that a part reads itself, in the order of its inputs.
    pub(crate) fn inputs_of(&self, name: &str) -> Vec<&str> {
        let parts = |name: &str| Some(self.0.get(name)?.rsplit_once(" of ")?.1.split(", "));
        let (inputs, mut tables) = (Vec::from_iter(parts(name).into_iter().flatten()), Vec::new());
        for (at, part) in inputs.iter().enumerate() {
            // `beginning_with` repeats the first input. In a cluster, that is the gather of all.
            let count = if at == 0 && inputs.get(1) == Some(part) { 1 } else { usize::MAX };
            tables.extend(parts(&format!("{part}.out")).unwrap_or_else(|| part.split(", ")).take(count));
        }
        tables.retain(|part| self.kind_of(part) == Some(TABLE));
        tables
    }

    /// Marks a part, after its kind.
    pub(crate) fn place(&mut self, name: &str, placement: &str) {
        if let Some(what) = self.0.get_mut(name) {
            *what = what.replacen(' ', &format!(" {placement} "), 1);
        }
    }

    /// Returns the fingerprint with the marks of another one. That of a single task has none.
    pub(crate) fn placed_like(&self, other: &Fingerprint) -> Fingerprint {
        let mut placed = self.clone();
        for name in self.0.keys().filter(|name| self.placement_of(name).is_none()) {
            other.placement_of(name).into_iter().for_each(|placement| placed.place(name, placement));
        }
        placed
    }

    /// Returns where the keys of an operator are, unless they are in the tasks of their shards.
    pub(crate) fn placement_of(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.split(' ').nth(1).filter(|word| [CO_PARTITIONED, GATHERED].contains(word))
    }

    /// Refuses an operator whose keys would reach other tasks than those with their state (CL15).
    pub(crate) fn check_placements(&self, earlier: &Fingerprint) -> Result<()> {
        let has_moved =
            |name: &&String| earlier.0.contains_key(*name) && self.placement_of(name) != earlier.placement_of(name);
        self.0.keys().find(has_moved).map_or(Ok(()), |name| Err(keys_have_moved(name)))
    }

    /// Returns the sources of a part, each with the last shuffle on every way from it; `None` for a way without one.
    pub(crate) fn ways_to<'a>(
        &'a self,
        name: &'a str,
        shuffles: &BTreeSet<String>,
    ) -> BTreeMap<&'a str, BTreeSet<Option<&'a str>>> {
        self.ways_from(name, shuffles, |_| false)
    }

    /// Like `ways_to`, without the ways through some parts.
    fn ways_from<'a>(
        &'a self,
        name: &'a str,
        shuffles: &BTreeSet<String>,
        mut is_closed: impl FnMut(&str) -> bool,
    ) -> BTreeMap<&'a str, BTreeSet<Option<&'a str>>> {
        let (mut ways, mut seen) = (BTreeMap::<_, BTreeSet<_>>::new(), BTreeSet::new());
        let mut open = vec![(name, None)];
        while let Some((name, last)) = open.pop() {
            let writer = self.0.get(&format!("{name}.out")).filter(|_| shuffles.contains(name));
            let last = last.or(writer.map(|_| name));
            match writer.or(self.0.get(name)).and_then(|what| what.rsplit_once(" of ")) {
                Some((_, parts)) => open.extend(
                    parts.split(", ").map(|part| (part, last)).filter(|way| !is_closed(way.0) && seen.insert(*way)),
                ),
                None => _ = ways.entry(name).or_default().insert(last),
            }
        }
        ways
    }

    /// Returns the differences from `earlier`, one per line; empty if there are none.
    pub(crate) fn difference(&self, earlier: &Fingerprint) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, was) in &earlier.0 {
            match self.0.get(name) {
                None => lines.push(format!("`{name}` ({was}) was removed")),
                Some(is) if !is_same_part(was, is) => lines.push(format!("`{name}` was {was}, is now {is}")),
                Some(_) => {}
            }
        }
        let added = self.0.iter().filter(|(name, _)| !earlier.0.contains_key(*name));
        lines.extend(added.map(|(name, is)| format!("`{name}` ({is}) was added")));
        lines
    }
}

/// Returns the error for an operator whose keys would reach other tasks than those with their state.
pub(crate) fn keys_have_moved(name: &str) -> Error {
    Error::configuration(format!(
        "the keys of `{name}` are divided among the tasks in another way than its state, because a shuffle(), gather() or \
         co_partitioned() before it was added or removed, or has other keys. Undo that; or, to begin it anew, give it another name, \
         and call .removed(\"{name}\")"
    ))
}

/// Returns the description of a query without the rows of its tables. A stored one in this form fits any rows.
pub(crate) fn without_contents(description: &str) -> String {
    let is_content = |part: &&str| part.starts_with("content ");
    let parts = description.split(", ").map(|part| match part.split_once(" with ") {
        Some((table, rows)) if table.starts_with("table ") && rows.ends_with(" rows") => table,
        _ if is_content(&part) => part.find(" of ").map_or("", |at| &part[at..]),
        _ => part,
    });
    Vec::from_iter(parts).join(", ")
}

/// Returns whether two descriptions mean the same part. `was` is stored, and may have other words.
fn is_same_part(was: &str, is: &str) -> bool {
    // A stored description can list the subscription, which may change because positions name their topics.
    let had_subscription = ["kafka source topics ", "kafka source partitions "].iter().any(|old| was.starts_with(old));
    // A model whose initial file is stored replays without the program's.
    let after_version = |part: &str| {
        Some(part.strip_prefix("global_state deployed model, initially ")?.split_once(", stored")?.1.to_owned())
    };
    let has_model =
        after_version(is).is_some_and(|rest| after_version(was) == Some(rest) || is.replacen(", stored", "", 1) == was);
    let are_readings = [was, is].iter().all(|part| part.starts_with(READINGS));
    has_model || are_readings || was == is || was == without_contents(is) || (had_subscription && is == "kafka source")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kafka_source_of_the_first_release_differs_only_from_other_sources() {
        let of = |what: &str| Fingerprint([("lines".to_owned(), what.to_owned())].into());
        for subscription in ["topics a, b", "topics that match a.*", "partitions a/0, a/1"] {
            let earlier = of(&format!("kafka source {subscription}"));
            assert_eq!(of("kafka source").difference(&earlier), [""; 0]);
            assert_eq!(of("channel source").difference(&earlier).len(), 1);
            assert_eq!(of("kafka source topics c").difference(&earlier).len(), 1);
        }
        assert_eq!(of("kafka source").difference(&of("receiver source topics a")).len(), 1);
    }

    #[test]
    fn a_total_has_the_same_inputs_behind_a_gather() {
        let tables = [("a", "as_table of in"), ("b", "as_table of in")];
        let totals = [("alone", "sum of a, a, a, b"), ("shared", "sum of all, all"), ("all.out", "sink of a, a, b")];
        let program =
            Fingerprint(tables.iter().chain(&totals).map(|&(name, what)| (name.into(), what.into())).collect());
        assert_eq!(["alone", "shared"].map(|name| program.inputs_of(name)), [["a", "a", "a", "b"]; 2]);
    }

    #[test]
    fn a_difference_names_what_was_removed_changed_and_added() {
        let of = |parts: &[(&str, &str)]| {
            Fingerprint(parts.iter().map(|(name, what)| ((*name).to_owned(), (*what).to_owned())).collect())
        };
        let was = of(&[("a", "kafka source"), ("b", "sink of a"), ("c", "sink of a")]);
        let is = of(&[("a", "kafka source"), ("b", "sink of d"), ("d", "queue source")]);
        let difference = is.difference(&was).join("\n");
        assert_eq!(
            difference,
            "`b` was sink of a, is now sink of d\n`c` (sink of a) was removed\n`d` (queue source) was added"
        );
        assert!(is.difference(&is).is_empty());
    }
}
