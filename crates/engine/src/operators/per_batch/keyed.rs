//! Per-batch operators on streams of pairs.

use std::sync::Arc;

use crate::compute::rdd::Key;
use crate::graph::scope::{Pieces, Scope};
use crate::graph::stream::{Apply, DStream};
use crate::operators::per_batch::narrow::StreamPieces;
use millpond_connector::error::BoxError;

impl<'g, T: Send + 'static> DStream<'g, T> {
    /// Pairs each record with its key.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(words: DStream<'_, String>) -> DStream<'_, (usize, String)> {
    /// words.key_by(|word| word.len())
    /// # }
    /// ```
    #[track_caller]
    pub fn key_by<K: Key>(self, f: impl Fn(&T) -> K + Send + Sync + 'static) -> DStream<'g, (K, T)> {
        let f = Arc::new(f);
        self.apply("key_by", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.map_labelled(label, move |record| (f(&record), record)))
        })
    }

    /// Counts the occurrences of each record in the batch.
    #[track_caller]
    pub fn count_by_value(self) -> DStream<'g, (T, u64)>
    where
        T: Key,
    {
        let scope = self.scope_of_total("count_by_value");
        let counts = self.apply("count_by_value", |rdd, label, _| {
            Ok(rdd.map_labelled(label, |record| (record, 1)).reduce_by_key_labelled(label, |a, b| a + b))
        });
        counts.in_scope(scope)
    }
}

impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Reduces the values of each key in a batch to one: in record order within a partition, then
    /// in partition order. The function must be associative.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(sales: DStream<'_, (String, u64)>) -> DStream<'_, (String, u64)> {
    /// sales.reduce_by_key(|a, b| a + b)
    /// # }
    /// ```
    #[track_caller]
    pub fn reduce_by_key(self, f: impl Fn(V, V) -> V + Send + Sync + 'static) -> DStream<'g, (K, V)> {
        let (f, scope) = (Arc::new(f), self.scope_of_combined("reduce_by_key"));
        let merge = self.has_plain_share().then(|| reducing::<K, _>(f.clone()));
        self.cast().apply_boxed("reduce_by_key", reducing::<K, _>(f)).cast::<(K, V)>().combined(scope, merge)
    }

    /// Returns whether this task has some records of a key, which no operator has combined yet.
    fn has_plain_share(&self) -> bool {
        self.scope == Scope::Any
    }

    /// Describes the output of an operator that combines by key.
    fn combined(self, scope: Scope, merge: Option<Box<Apply>>) -> Self {
        DStream { merge: merge.map(Arc::from), scope, ..self }.of_results()
    }

    /// Collects all values of each key in a batch, in record order.
    #[track_caller]
    pub fn group_by_key(self) -> DStream<'g, (K, Vec<V>)> {
        let scope = self.scope_of_combined("group_by_key");
        let append = |mut values: Vec<V>, more: Vec<V>| {
            values.extend(more);
            values
        };
        let merge = self.has_plain_share().then(|| reducing::<K, _>(Arc::new(append)));
        self.apply("group_by_key", |rdd, label, _| Ok(rdd.groups(label))).combined(scope, merge)
    }

    /// Applies a function to each value and keeps the keys.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(sales: DStream<'_, (String, u64)>) -> DStream<'_, (String, f64)> {
    /// sales.map_values(|cents| cents as f64 / 100.0)
    /// # }
    /// ```
    #[track_caller]
    pub fn map_values<U: Send + 'static>(self, f: impl Fn(V) -> U + Send + Sync + 'static) -> DStream<'g, (K, U)> {
        let (f, scope) = (Arc::new(f), self.scope.clone());
        let mapped = self.apply("map_values", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.map_labelled(label, move |(key, value)| (key, f(value))))
        });
        mapped.in_scope(scope)
    }

    /// Like [`map_values`](Self::map_values), for a chunk of consecutive values at a time, as in
    /// [`try_map_chunks`](Self::try_map_chunks). The task fails unless the function returns one result for each value.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(texts: DStream<'_, (u32, String)>) -> DStream<'_, (u32, u64)> {
    /// texts.try_map_value_chunks(|texts| texts.iter().map(|text| text.parse::<u64>()).collect())
    /// # }
    /// ```
    #[track_caller]
    pub fn try_map_value_chunks<U: Send + 'static, E: Into<BoxError>>(
        self,
        f: impl Fn(Vec<V>) -> Result<Vec<U>, E> + Send + Sync + 'static,
    ) -> DStream<'g, (K, U)> {
        self.graph.called("try_map_value_chunks");
        let scope = self.scope.clone();
        self.try_map_chunks(move |pairs| map_seconds(pairs, &f)).in_scope(scope)
    }

    /// Maps each value to any number of values with the same key.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(posts: DStream<'_, (u64, String)>) -> DStream<'_, (u64, String)> {
    /// posts.flat_map_values(|text| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    /// # }
    /// ```
    #[track_caller]
    pub fn flat_map_values<U: Send + 'static, I: IntoIterator<Item = U>>(
        self,
        f: impl Fn(V) -> I + Send + Sync + 'static,
    ) -> DStream<'g, (K, U)>
    where
        K: Clone,
    {
        let (f, scope) = (Arc::new(f), self.scope.filtered());
        let mapped = self.apply("flat_map_values", move |rdd, label, _| {
            let f = f.clone();
            Ok(rdd.flat_map_values_labelled(label, move |value| f(value)))
        });
        mapped.in_scope(scope)
    }

    /// Aggregates the values of each key in a batch. `create` starts an accumulator from the first
    /// value, `add` adds a further value from the same partition, and `merge` combines the
    /// accumulators of two partitions, in partition order.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(sales: DStream<'_, (String, u64)>) -> DStream<'_, (String, f64)> {
    /// // The average sale of each shop.
    /// sales
    ///     .combine_by_key(|cents| (cents, 1), |(sum, n), cents| (sum + cents, n + 1), |a, b| (a.0 + b.0, a.1 + b.1))
    ///     .map_values(|(sum, n)| sum as f64 / n as f64)
    /// # }
    /// ```
    #[track_caller]
    pub fn combine_by_key<C: Send + 'static>(
        self,
        create: impl Fn(V) -> C + Send + Sync + 'static,
        add: impl Fn(C, V) -> C + Send + Sync + 'static,
        merge: impl Fn(C, C) -> C + Send + Sync + 'static,
    ) -> DStream<'g, (K, C)> {
        let (create, add, merge) = (Arc::new(create), Arc::new(add), Arc::new(merge));
        let scope = self.scope_of_combined("combine_by_key");
        let across_tasks = self.has_plain_share().then(|| reducing::<K, _>(merge.clone()));
        let combined = self.apply("combine_by_key", move |rdd, label, _| {
            let (create, add, merge) = (create.clone(), add.clone(), merge.clone());
            Ok(rdd.combine(label, None, move |v| create(v), move |c, v| add(c, v), move |a, b| merge(a, b)))
        });
        combined.combined(scope, across_tasks)
    }
}

/// Methods of `DStream` for extensions.
#[easy_ext::ext(PairPieces)]
impl<'g, K: Key, V: Send + 'static> DStream<'g, (K, V)> {
    /// Says how the next shuffle merges the values that several tasks have combined for a key. The Python package needs it, because
    /// its reductions consist of several operators.
    pub fn merged_by(mut self, f: impl Fn(V, V) -> V + Send + Sync + 'static) -> Self {
        if matches!(self.scope, Scope::Partial(_, Pieces::Apart)) {
            self.merge = Some(reducing::<K, _>(Arc::new(f)).into());
        }
        self
    }

    /// Like `try_map_pieces`, with exactly one result for each value. For the Python package.
    pub fn try_map_value_pieces<U: Send + 'static, I: Iterator<Item = millpond_connector::Result<Vec<U>>>>(
        self,
        f: impl Fn(Vec<V>) -> I + Send + Sync + 'static,
    ) -> DStream<'g, (K, U)> {
        let scope = self.scope.clone();
        self.try_map_pieces(move |pairs| {
            let (keys, values): (Vec<K>, Vec<V>) = pairs.into_iter().unzip();
            let mut keys = keys.into_iter();
            f(values).map(move |piece| {
                piece.map(|piece| piece.into_iter().zip(&mut keys).map(|(value, key)| (key, value)).collect())
            })
        })
        .in_scope(scope)
    }
}

fn reducing<K: Key, V: Send + 'static>(f: Arc<impl Fn(V, V) -> V + Send + Sync + 'static>) -> Box<Apply> {
    Box::new(move |rdd, label, _| {
        let f = f.clone();
        Ok(rdd.cast::<(K, V)>().reduce_by_key_labelled(label, move |a, b| f(a, b)).cast())
    })
}

/// Replaces the second parts of pairs by what `f` makes of them all.
pub(crate) fn map_seconds<A, B, U, E: Into<BoxError>>(
    pairs: Vec<(A, B)>,
    f: &impl Fn(Vec<B>) -> Result<Vec<U>, E>,
) -> Result<Vec<(A, U)>, BoxError> {
    let (firsts, seconds): (Vec<A>, Vec<B>) = pairs.into_iter().unzip();
    let results = f(seconds).map_err(Into::into)?;
    if results.len() != firsts.len() {
        return Err(format!("it has returned {} results for {} values", results.len(), firsts.len()).into());
    }
    Ok(firsts.into_iter().zip(results).collect())
}
