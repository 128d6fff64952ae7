//! The steps on both sides of each shuffle. A record that waits in it has had those of one program, and gets those of the next.

use std::collections::BTreeMap;
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Graph;
use super::lineage::{Lineage, Results};
use super::stream::DStream;
use super::upstream::Upstream;

#[derive(Default)]
pub(crate) struct Steps {
    /// For each shuffle, a hash of the steps from it to each named part. Those before it are under the empty name.
    pub(crate) around: BTreeMap<String, BTreeMap<String, u64>>,
    /// The names of the shuffles, by their numbers.
    pub(crate) shuffles: Vec<String>,
    /// What the next stream counts as, in a program that names its steps itself.
    next: Option<Vec<String>>,
}

impl Graph<'_> {
    pub(crate) fn count_step(&self, label: &str, Upstream { names, lineage, .. }: &mut Upstream) {
        let is_named = matches!(&names[..], [name] if **name == *label);
        let own = || Vec::from_iter(label.rsplit_once('.').filter(|_| !is_named).map(|(_, kind)| kind.to_owned()));
        let kinds = self.with_parts(|parts| parts.steps.next.as_mut().map_or_else(own, std::mem::take));
        for kind in kinds.iter().map(String::as_str).chain(is_named.then_some("")) {
            lineage.steps = xxh3_64_with_seed(kind.as_bytes(), lineage.steps);
        }
        // These kinds begin those of their relatives, and Python adds a revision.
        let drops = |kind: &String| kind.starts_with("filter") || kind.starts_with("flat_map");
        if is_named {
            lineage.results = Results::Unknown;
            self.note_steps(&names[0], lineage);
        } else if let Results::Replacing(operator) = &lineage.results
            && kinds.iter().any(drops)
        {
            lineage.results = Results::Filtered(operator.clone());
        }
    }

    pub(crate) fn note_steps(&self, part: &Arc<str>, lineage: &mut Lineage) {
        self.reach(part, &mut lineage.position);
        self.with_parts(|parts| {
            for shuffle in &lineage.nearest {
                let around = parts.steps.around.entry(parts.steps.shuffles[*shuffle].clone()).or_default();
                around.entry(part.to_string()).or_insert(lineage.steps);
            }
        });
    }
}

/// Methods of `Graph` for extensions.
#[easy_ext::ext(GraphSteps)]
impl Graph<'_> {
    /// From now on only named parts and these steps count, because one operator of Python has any number of them.
    pub fn next_steps(&self, kinds: Vec<String>) {
        self.with_parts(|parts| parts.steps.next = Some(kinds));
    }
}

impl<T> DStream<'_, T> {
    /// Numbers the functions of this stream. In a cluster, another number counts like another step before or after a shuffle, so
    /// two versions never share a record. Raise it when a function gives its records another meaning.
    ///
    /// ```
    /// # fn f(euros: millpond::DStream<'_, (String, u64)>) {
    /// let cents = euros.map_values(|euros| 100 * euros).revision(2).shuffle("by-account");
    /// # }
    /// ```
    pub fn revision(mut self, number: u32) -> Self {
        self.lineage.steps = xxh3_64_with_seed(&number.to_le_bytes(), self.lineage.steps);
        self
    }
}
