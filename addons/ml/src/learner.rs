//! The [`Learner`] trait, and the steps in which a batch trains a model.

use std::sync::Arc;

use millpond::rdd::Value;
use millpond::{BatchTime, Result};

use crate::Random;

/// An algorithm that trains a model on records of type `T`, for [`train`](crate::ModelStream::train).
///
/// Each partition of a batch [adds](Self::add) its records to a partial result. The results are
/// [merged](Self::merge) in the order of the partitions, and [applied](Self::apply) to the model.
/// [`conformance::learner`](crate::conformance::learner) tests that the same records give the same
/// model.
///
/// ```
/// use millpond_ml::{Learner, Next, Pass, Random, conformance};
///
/// /// Keeps the sum and the number of all values.
/// struct Mean;
///
/// impl Learner<f64> for Mean {
///     type Model = (f64, u64);
///     type Partial = (f64, u64);
///
///     fn describe(&self) -> String {
///         "mean".into()
///     }
///     fn initial(&self) -> millpond::Result<(f64, u64)> {
///         Ok((0.0, 0))
///     }
///     fn accepts(&self, _: &(f64, u64), value: &f64) -> bool {
///         value.is_finite()
///     }
///     fn begin(&self, _: &(f64, u64), _: Random) -> (f64, u64) {
///         (0.0, 0)
///     }
///     fn add(&self, _: &(f64, u64), partial: &mut (f64, u64), value: &f64) {
///         self.merge(partial, (*value, 1));
///     }
///     fn merge(&self, first: &mut (f64, u64), second: (f64, u64)) {
///         *first = (first.0 + second.0, first.1 + second.1);
///     }
///     fn apply(&self, model: &mut (f64, u64), batch: (f64, u64), _: Pass) -> Next {
///         self.merge(model, batch);
///         Next::Done
///     }
///     fn is_finite(&self, model: &(f64, u64)) -> bool {
///         model.0.is_finite()
///     }
/// }
///
/// let values: Vec<f64> = (0..100).map(|n| f64::from(n) / 7.0).collect();
/// conformance::learner(|| Mean, &values, &[f64::NAN]).unwrap();
/// ```
pub trait Learner<T>: Send + Sync + 'static {
    /// The state. It is cloned and encoded in each batch, and may take 64 MiB.
    type Model: Value + Sync;
    /// What one partition has learned in one pass. It is never stored.
    type Partial: Send + 'static;

    /// Returns the algorithm and all parameters that affect the model, including the seed. A start is refused if this text has
    /// changed while batches must be replayed.
    fn describe(&self) -> String;

    /// Returns the model before the first batch.
    ///
    /// # Errors
    /// A parameter is invalid. `open` fails with the message.
    fn initial(&self) -> Result<Self::Model>;

    /// Returns whether the model can learn from a record. Refuse NaN, infinity and vectors of another length (ML6).
    fn accepts(&self, model: &Self::Model, record: &T) -> bool;

    /// Returns the result of no records. `random` belongs to this batch, pass and partition; fork it by your seed.
    fn begin(&self, model: &Self::Model, random: Random) -> Self::Partial;

    /// Adds the next accepted record of a partition.
    fn add(&self, model: &Self::Model, partial: &mut Self::Partial, record: &T);

    /// Adds the result of the next partition. Both have at least one record.
    fn merge(&self, first: &mut Self::Partial, second: Self::Partial);

    /// Updates the model with the result of all partitions.
    fn apply(&self, model: &mut Self::Model, batch: Self::Partial, pass: Pass) -> Next;

    /// Returns whether all numbers of the model are finite. If not, the batch fails.
    fn is_finite(&self, model: &Self::Model) -> bool;

    /// Maximum number of passes over a batch. Default: 1. With more, the batch is kept in memory.
    fn max_passes(&self) -> u32 {
        1
    }

    /// Whether [`apply`](Self::apply) is also called for batches without an accepted record, including those that were missed
    /// during downtime. Default: false.
    fn needs_empty_batches(&self) -> bool {
        false
    }
}

/// One pass over the records of a batch.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Pass {
    /// The batch.
    pub time: BatchTime,
    /// Number of the pass within its batch, from 1.
    pub number: u32,
    /// Number of accepted records.
    pub records: u64,
}

/// What follows a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The batch is finished.
    Done,
    /// Another pass over the same records with the updated model, up to [`Learner::max_passes`].
    Again,
}

/// The only accumulator of a partition, so that no boundary of a block or a chunk regroups a sum (ML2).
pub(crate) struct Partition<P> {
    random: Random,
    /// `None` until a record is accepted.
    partial: Option<P>,
    accepted: u64,
    refused: u64,
}

impl<P> Partition<P> {
    pub(crate) fn new(of_pass: &Random, number: usize) -> Self {
        Partition { random: of_pass.fork(number as u64), partial: None, accepted: 0, refused: 0 }
    }

    pub(crate) fn add<T, L: Learner<T, Partial = P>>(&mut self, learner: &L, model: &L::Model, records: &[T]) {
        for record in records {
            if learner.accepts(model, record) {
                let partial = self.partial.get_or_insert_with(|| learner.begin(model, self.random.clone()));
                learner.add(model, partial, record);
                self.accepted += 1;
            } else {
                self.refused += 1;
            }
        }
    }
}

/// The result of a batch.
pub(crate) struct Trained<M> {
    /// `None` if the model stays as it was.
    pub(crate) model: Option<M>,
    pub(crate) refused: u64,
    pub(crate) is_discarded: bool,
}

/// Trains a model on one batch. `fold` makes one pass, and returns the partitions in order.
pub(crate) fn train_batch<T, L: Learner<T>>(
    learner: &L,
    before: &Arc<L::Model>,
    time: BatchTime,
    mut fold: impl FnMut(Arc<L::Model>, Random) -> Result<Vec<Partition<L::Partial>>>,
) -> Result<Trained<L::Model>> {
    let (mut model, mut refused) = (before.clone(), 0);
    for number in 1..=learner.max_passes().max(1) {
        let random = Random::new(time.as_ms()).fork(number.into());
        let partitions = fold(model.clone(), random.clone())?;
        refused = partitions.iter().map(|partition| partition.refused).sum();
        let records = partitions.iter().map(|partition| partition.accepted).sum();
        let mut partials = partitions.into_iter().filter_map(|partition| partition.partial);
        let first = partials.next().or_else(|| learner.needs_empty_batches().then(|| learner.begin(&model, random)));
        let Some(mut merged) = first else { break };
        partials.for_each(|partial| learner.merge(&mut merged, partial));
        let next = learner.apply(Arc::make_mut(&mut model), merged, Pass { time, number, records });
        if !learner.is_finite(&model) {
            return Ok(Trained { model: None, refused, is_discarded: true });
        }
        if next == Next::Done {
            break;
        }
    }
    let model = (!Arc::ptr_eq(&model, before)).then(|| Arc::unwrap_or_clone(model));
    Ok(Trained { model, refused, is_discarded: false })
}
