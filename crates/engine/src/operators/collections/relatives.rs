//! Counts of distinct values, windows by count, and the best values of each key.

use millpond_connector::time::BatchTime;

use super::{List, Map};
use crate::compute::rdd::{Key, Value};
use crate::graph::stream::DStream;
use crate::operators::replacements::GraphReplacements;

impl<'g, K: Key + Clone, V: Value> DStream<'g, (K, V)> {
    /// Counts the different values that each key has ever had, exactly. Each batch puts out the counts that it has changed.
    pub fn count_distinct_by_key(self, name: &str) -> DStream<'g, (K, u64)> {
        let scope = self.scope.combined();
        let counts = self.map_with_collection(name, |_: BatchTime, key: &K, value: V, seen: &mut Map<V>| {
            (!seen.contains_key(&value)).then(|| {
                seen.insert(value, ());
                (key.clone(), seen.len() as u64)
            })
        });
        counts.graph.accumulates(name);
        let label = counts.label.clone();
        let newest = counts.apply("newest", |counts, label, _| Ok(counts.reduce_by_key_labelled(label, u64::max)));
        DStream { label, ..newest }.in_scope(scope).of_results().replacing()
    }

    /// Puts out the last `size` values of a key as soon as it has so many, and then after every `slide` more. Windows do not overlap
    /// if `slide` is `size`. Opening the context fails unless `slide` is between 1 and `size`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(prices: DStream<'_, (String, u64)>) {
    /// prices.count_window("last-ten", 10, 1).map_values(|ten| ten.iter().sum::<u64>() / 10).print();
    /// # }
    /// ```
    pub fn count_window(self, name: &str, size: usize, slide: usize) -> DStream<'g, (K, Vec<V>)> {
        if !(1..=size).contains(&slide) {
            self.graph.fail(format!(
                "the slide of count_window `{name}` is {slide}. It must be between 1 and the size, which is {size}"
            ));
        }
        let scope = self.scope.combined();
        let windows = self.map_with_collection(name, move |_, key, value, last: &mut List<V>| {
            last.push(value);
            // An earlier program with larger windows can have left several.
            let next = || {
                (last.len() >= size).then(|| {
                    let mut window: Vec<V> = (0..slide).filter_map(|_| last.remove(0)).collect();
                    window.extend(last.range(..size - slide));
                    (key.clone(), window)
                })
            };
            Vec::from_iter(std::iter::from_fn(next))
        });
        windows.graph.add_parameter(name, "list", &format!("{size} values every {slide}"));
        windows.in_scope(scope)
    }

    /// Keeps the `n` values of each key with the highest rank, and puts them out, best first, in each batch in which the key has
    /// values. Of equal ones, the earlier wins. The state is the `Vec<V>`, so a later start refuses a larger `n`.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(bids: DStream<'_, (u64, (String, u64))>) {
    /// bids.top_by_key("best-bids", 3, |(_bidder, price)| *price).print();
    /// # }
    /// ```
    pub fn top_by_key<R: Ord>(
        self,
        name: &str,
        n: usize,
        rank: impl Fn(&V) -> R + Send + Sync + 'static,
    ) -> DStream<'g, (K, Vec<V>)> {
        let tops = self.update_active_by_key(name, move |values, best| {
            Some(keep_best(best.unwrap_or_default(), values, n, &rank))
        });
        tops.graph.set_top(name, n);
        tops
    }
}

/// Adds values to a list of the `n` best ones.
pub(crate) fn keep_best<V, R: Ord>(
    mut best: Vec<V>,
    values: impl IntoIterator<Item = V>,
    n: usize,
    rank: &impl Fn(&V) -> R,
) -> Vec<V> {
    for value in values {
        let own = rank(&value);
        if best.len() < n || best.last().is_some_and(|last| rank(last) < own) {
            best.insert(best.partition_point(|other| rank(other) >= own), value);
        }
        best.truncate(n);
    }
    best
}
