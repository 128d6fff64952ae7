//! Summaries of bounded size, on Apache DataSketches: [`Distinct`] counts, [`Quantiles`] and [`HeavyHitters`].
//!
//! A sketch is a plain value. Use it as the state of any keyed operator, as the value of any window, or with
//! [`sketch_by_key_and_window`](SketchByKey::sketch_by_key_and_window). It behaves the same whether it has stayed in memory or was read
//! from a checkpoint. Each query decodes the sketch, so ask once per batch, not once per record.
//!
//! ```
//! use millpond::prelude::*;
//! use millpond_ml::sketch::{Distinct, Quantiles, SketchByKey};
//!
//! /// Takes pages with user and milliseconds. Returns their visitors and 99th percentile in the last hour.
//! fn pages(hits: DStream<'_, (String, (u64, f64))>) -> DStream<'_, (String, (u64, Option<f64>))> {
//!     let empty = (Distinct::new(), Quantiles::new());
//!     hits.sketch_by_key_and_window("pages", minutes(60), minutes(1), empty, |(users, times), (user, ms)| {
//!         users.add(&user);
//!         times.add(ms);
//!     })
//!     .map_values(|(users, times)| (users.estimate(), times.quantile(0.99)))
//! }
//! ```

mod distinct;
mod heavy_hitters;
mod quantiles;
mod stored;

use std::sync::Arc;
use std::time::Duration;

use millpond::DStream;
use millpond::extend::codec;
use millpond::rdd::{Key, Value};
use xxhash_rust::xxh3::xxh3_64;

pub use distinct::{Distinct, Item};
pub use heavy_hitters::{HeavyHitter, HeavyHitters};
pub use quantiles::Quantiles;

/// A summary that can be merged with another. Pairs and triples of sketches are sketches.
pub trait Sketch: Value + Sync {
    /// Returns a summary of the items of both. If their sizes differ, rely on the accuracy of the smaller.
    ///
    /// The order of merges changes the estimates within their bounds. Millpond's operators merge in a fixed order.
    #[must_use]
    fn merge(self, other: Self) -> Self;
}

impl<A: Sketch, B: Sketch> Sketch for (A, B) {
    fn merge(self, other: Self) -> Self {
        (self.0.merge(other.0), self.1.merge(other.1))
    }
}

impl<A: Sketch, B: Sketch, C: Sketch> Sketch for (A, B, C) {
    fn merge(self, other: Self) -> Self {
        (self.0.merge(other.0), self.1.merge(other.1), self.2.merge(other.2))
    }
}

/// Adds windows of sketches to a stream of pairs.
pub trait SketchByKey<'g, K, V> {
    /// Outputs a sketch of each key's values in the last `length`, at every `slide`. `add` puts a value into a copy of `empty`.
    ///
    /// This is [`reduce_by_key_and_window`](DStream::reduce_by_key_and_window) on one sketch per key and batch, with the same rules.
    /// The sizes of `empty` are in the program's fingerprint. [The module](self) has an example.
    fn sketch_by_key_and_window<S: Sketch>(
        self,
        name: &str,
        length: Duration,
        slide: Duration,
        empty: S,
        add: impl Fn(&mut S, V) + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)>;
}

impl<'g, K: Key + Clone, V: Send + 'static> SketchByKey<'g, K, V> for DStream<'g, (K, V)> {
    fn sketch_by_key_and_window<S: Sketch>(
        self,
        name: &str,
        length: Duration,
        slide: Duration,
        empty: S,
        add: impl Fn(&mut S, V) + Send + Sync + 'static,
    ) -> DStream<'g, (K, S)> {
        let mut encoded = Vec::new();
        if let Err(error) = codec::encode(&empty, &mut encoded) {
            self.graph().fail(format!("the empty sketch of `{name}` cannot be stored: {error}"));
        }
        let pairs =
            self.named(&format!("{name}.sketch"), &format!("sketch with parameters {:016x}", xxh3_64(&encoded)));
        let next = Arc::new(move |mut sketch, value| {
            add(&mut sketch, value);
            sketch
        });
        let first = next.clone();
        pairs
            .combine_by_key(
                move |value| first(empty.clone(), value),
                move |sketch, value| next(sketch, value),
                S::merge,
            )
            .reduce_by_key_and_window(name, S::merge, length, slide)
    }
}
