//! The conformance suite for a [`Learner`], and training without a pipeline. Both are for your tests.

use std::sync::Arc;

use millpond::extend::codec;
use millpond::{BatchTime, Error, ErrorKind, Result};

use crate::Learner;
use crate::learner::{Partition, train_batch};

const BATCHES: usize = 8;
const PARTITIONS: usize = 4;

/// Checks that a learner trains the same bits after retries, evictions and restarts. [`Learner`] has an example.
///
/// `new` creates the learner as a new process would. `records` are at least 64 typical records; use numbers whose sums need
/// rounding. The learner must refuse all of `invalid`.
///
/// Returns a hash of the models. Compare it with a constant: your test then also fails if another machine or version computes other
/// bits (ML3), which no single run can detect.
///
/// # Errors
/// The first rule that the learner violates, with the number of its case.
pub fn learner<T, L: Learner<T>>(new: impl Fn() -> L, records: &[T], invalid: &[T]) -> Result<u64> {
    require(records.len() >= 2 * BATCHES * PARTITIONS, "the suite needs at least 64 records")?;
    require(new().describe() == new().describe(), "ML4: describe() differs between two learners")?;
    let models = |disturbance| models(&new, records, disturbance);
    let expected = models(Disturbance::None)?;
    require(expected.first() != expected.last(), "the records have not changed the model, so they test nothing")?;
    // A small map has the same order by chance.
    for _ in 0..8 {
        require(
            models(Disturbance::None)? == expected,
            "ML4, ML5: two runs differ. Use no clock, no random numbers except `Random`, and a BTreeMap instead of a HashMap",
        )?;
    }
    require(
        models(Disturbance::Eviction)? == expected,
        "ML1: a model that was written and read back learns differently. Serialize all fields, and do not change them on the way",
    )?;
    require(
        models(Disturbance::Restart)? == expected,
        "ML4: a new learner continues differently. Keep no generator or counter in it: use the model, or the `Random` of begin()",
    )?;
    require(
        models(Disturbance::Retry)? == expected,
        "ML2: the model depends on the order or the repetition of tasks. begin() and add() may change only their partial result",
    )?;
    let learner = new();
    for bytes in &expected {
        let model = codec::decode(bytes)?;
        require(!invalid.iter().any(|record| learner.accepts(&model, record)), "ML6: an invalid record is accepted")?;
    }
    Ok(xxhash_rust::xxh3::xxh3_64(&expected.concat()))
}

/// Returns the model after one batch with these partitions, with the same bits as [`train`](crate::ModelStream::train).
///
/// # Errors
/// The model would not be finite, so a pipeline would discard the batch.
pub fn train<T, L: Learner<T>>(learner: &L, model: L::Model, time: BatchTime, partitions: &[&[T]]) -> Result<L::Model> {
    train_disturbed(learner, model, time, partitions, Disturbance::None)
}

/// What happens in every batch of a run.
#[derive(Clone, Copy, PartialEq)]
enum Disturbance {
    None,
    Eviction,
    Restart,
    Retry,
}

fn train_disturbed<T, L: Learner<T>>(
    learner: &L,
    model: L::Model,
    time: BatchTime,
    partitions: &[&[T]],
    disturbance: Disturbance,
) -> Result<L::Model> {
    let before = Arc::new(model);
    let trained = train_batch(learner, &before, time, |model, random| {
        let tasks = partitions.iter().enumerate().map(|(number, records)| {
            let mut partition = Partition::new(&random, number);
            partition.add(learner, &*model, records);
            partition
        });
        if disturbance != Disturbance::Retry {
            return Ok(tasks.collect());
        }
        tasks.clone().for_each(drop);
        let mut results: Vec<_> = tasks.rev().collect();
        results.reverse();
        Ok(results)
    })?;
    require(!trained.is_discarded, "ML6: a batch has made the model infinite or NaN")?;
    Ok(trained.model.unwrap_or_else(|| Arc::unwrap_or_clone(before)))
}

/// Returns the encoded model at the start and after each batch.
fn models<T, L: Learner<T>>(new: impl Fn() -> L, records: &[T], disturbance: Disturbance) -> Result<Vec<Vec<u8>>> {
    let encoded = |model: &L::Model| {
        let mut bytes = Vec::new();
        codec::encode(model, &mut bytes).map(|()| bytes)
    };
    let mut batches: Vec<&[T]> = records.chunks(records.len().div_ceil(BATCHES)).collect();
    batches.insert(BATCHES / 2, &[]);
    batches.insert(0, &[]);
    let mut learner = new();
    let mut model = learner.initial()?;
    let mut models = vec![encoded(&model)?];
    for (second, batch) in (1..).zip(batches) {
        match disturbance {
            Disturbance::Eviction => model = codec::decode(&encoded(&model)?).map_err(|error| error.context("ML1"))?,
            Disturbance::Restart => learner = new(),
            Disturbance::None | Disturbance::Retry => {}
        }
        let partitions: Vec<&[T]> = batch.chunks(batch.len().div_ceil(PARTITIONS).max(1)).collect();
        model = train_disturbed(&learner, model, BatchTime::from_ms(1000 * second), &partitions, disturbance)?;
        models.push(encoded(&model)?);
    }
    Ok(models)
}

fn require(holds: bool, violation: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::new(ErrorKind::Program, violation)) }
}
