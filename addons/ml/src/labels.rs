//! Joins features with labels that arrive much later (ML15).

use std::time::Duration;

use millpond::rdd::{Key, Value};
use millpond::{DStream, State};

/// Keeps the features of each key in the state `name` until its label arrives, and then puts out both.
///
/// A model thus learns from exactly the features that were scored. After `timeout`, features without a label are put out with
/// `None`, and a label without features is dropped. While a key waits, a newer value replaces the older one. In a cluster, shuffle
/// both streams first.
///
/// If the lack of a label is one too, use [`join_labels_at_timeout`].
///
/// ```
/// use millpond::prelude::*;
/// use millpond_ml::{Regression, join_labels, prelude::*};
///
/// # fn f<'g>(payments: DStream<'g, (u64, [f64; 4])>, verdicts: DStream<'g, (u64, f64)>) -> millpond::Result<()> {
/// let fraud = join_labels("open-payments", payments, verdicts, minutes(30 * 24 * 60))
///     .filter_map(|(features, label)| Some(Labeled { features, label: label? }))
///     .train("fraud", Regression::logistic(4))?;
/// # Ok(())
/// # }
/// ```
pub fn join_labels<'g, K: Key, X: Value, Y: Value>(
    name: &str,
    features: DStream<'g, (K, X)>,
    labels: DStream<'g, (K, Y)>,
    timeout: Duration,
) -> DStream<'g, (X, Option<Y>)> {
    let halves = features.map_values(|x| (Some(x), None)).union(labels.map_values(|y| (None, Some(y))));
    let joined = halves.map_with_state(name, |_, _, new, state: &mut State<(Option<X>, Option<Y>)>| {
        let (features, label) = state.get().cloned().unwrap_or_default();
        let Some(new) = new else { return Some((features?, None)) };
        match (new.0.or(features), new.1.or(label)) {
            (Some(features), Some(label)) => {
                state.remove();
                Some((features, Some(label)))
            }
            half => {
                state.update(half);
                None
            }
        }
    });
    joined.timeout(timeout)
}

/// Like [`join_labels`], but puts out all features `timeout` after they have first come, with the label that their key has by then.
///
/// Otherwise a model would see only frauds until the first payment times out, and later see them earlier than the other payments.
///
/// ```
/// use millpond::prelude::*;
/// use millpond_ml::{Regression, join_labels_at_timeout, prelude::*};
///
/// # fn f<'g>(payments: DStream<'g, (u64, [f64; 4])>, chargebacks: DStream<'g, (u64, f64)>) -> millpond::Result<()> {
/// // A payment without a chargeback within 30 days was no fraud.
/// let fraud = join_labels_at_timeout("open-payments", payments, chargebacks, minutes(30 * 24 * 60))
///     .map(|(features, label)| Labeled { features, label: label.unwrap_or(0.0) })
///     .train("fraud", Regression::logistic(4))?;
/// # Ok(())
/// # }
/// ```
pub fn join_labels_at_timeout<'g, K: Key, X: Value, Y: Value>(
    name: &str,
    features: DStream<'g, (K, X)>,
    labels: DStream<'g, (K, Y)>,
    timeout: Duration,
) -> DStream<'g, (X, Option<Y>)> {
    let halves = features.map_values(|x| (Some(x), None)).union(labels.map_values(|y| (None, Some(y))));
    let joined = halves.map_with_state(name, move |time, _, new, state: &mut State<(Option<X>, Option<Y>, u64)>| {
        let (features, label, mut due_ms) = state.get().cloned().unwrap_or_default();
        let Some(new) = new else {
            state.remove();
            return Some((features?, label));
        };
        if features.is_none() {
            state.cancel_timer(due_ms);
            due_ms = (time + timeout).as_ms();
            state.set_timer(due_ms);
        }
        state.update((new.0.or(features), new.1.or(label), due_ms));
        None
    });
    joined.timers()
}
