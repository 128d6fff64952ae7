//! Models in a graph: `train` keeps one as state, and `with_model` passes it to records.

use std::fmt;
use std::sync::Arc;

use millpond::extend::incidents::Incidents;
use millpond::rdd::Value;
use millpond::stream::GlobalState;
use millpond::{DStream, Error, ErrorKind, Result};

use crate::Learner;
use crate::learner::{Partition, train_batch};
use millpond::extend::GraphInputRules;

/// Returns the model that a state describes.
type Load<S, M> = Arc<dyn Fn(&Arc<S>) -> Result<Arc<M>> + Send + Sync>;

/// A model of type `M` in a graph. `S` is its state, which `running.state::<(), S>(name)?.get(&())` reads.
pub struct Model<'g, M, S = M> {
    pub(crate) state: GlobalState<'g, S>,
    pub(crate) load: Load<S, M>,
    /// Adds the way out to an error of a function that uses the model.
    pub(crate) explain: fn(&M, Error) -> Error,
}

impl<'g, M, S: Value + Sync> Model<'g, M, S> {
    /// Returns a stream with the state after each batch that changes it. `hidden` and `schema` can follow.
    pub fn changes(&self) -> DStream<'g, S> {
        self.state.changes()
    }

    /// Lets other threads read the state without waiting for the running batch, like [`DStream::served`].
    pub fn served(self) -> Self {
        drop(self.changes().served());
        self
    }
}

impl<M, S> fmt::Debug for Model<'_, M, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Model").field(&self.state).finish()
    }
}

/// Adds the operators for models to [`DStream`]. The [crate's page](crate) has an example.
pub trait ModelStream<'g, T> {
    /// Trains one model on all records. It is the state `name`, and learns even if nothing reads it.
    ///
    /// A record that the learner does not accept fails, and a batch that would make the model infinite or NaN stops the pipeline.
    /// In a cluster, `gather` or `per_task` must come first.
    ///
    /// # Errors
    /// A parameter of the learner is invalid.
    fn train<L: Learner<T>>(self, name: &str, learner: L) -> Result<Model<'g, L::Model>>;

    /// Maps each record together with a model. A trained model is as it was after the previous
    /// batch, so no prediction has seen its own label.
    fn with_model<M: 'static, S: Value + Sync, U: Send + 'static>(
        self,
        model: &Model<'g, M, S>,
        f: impl Fn(&M, T) -> U + Send + Sync + 'static,
    ) -> DStream<'g, U>;

    /// Like [`with_model`](Self::with_model), for models that can fail or are faster on many records. A result must not depend on
    /// the other records of its chunk. An error fails the task.
    fn with_model_in_chunks<M: 'static, S: Value + Sync, U: Send + 'static>(
        self,
        model: &Model<'g, M, S>,
        f: impl Fn(&M, Vec<T>) -> Result<Vec<U>> + Send + Sync + 'static,
    ) -> DStream<'g, U>;
}

impl<'g, T: Send + 'static> ModelStream<'g, T> for DStream<'g, T> {
    fn train<L: Learner<T>>(self, name: &str, learner: L) -> Result<Model<'g, L::Model>> {
        let initial = learner.initial().map_err(|error| error.context(format!("model `{name}`")))?;
        let (description, every_batch) = (learner.describe(), learner.needs_empty_batches());
        let inherited = self.graph().inherited();
        let (learner, label) = (Arc::new(learner), Arc::<str>::from(name));
        let state = self.global_state(name, &description, initial, move |before, records, time| {
            Incidents::enter(&label);
            if learner.max_passes() > 1 {
                records.keep()?;
            }
            let trained = train_batch(&*learner, before, time, |model, random| {
                let learner = learner.clone();
                records.fold(
                    move |number| Partition::new(&random, number),
                    move |partition, chunk| partition.add(&*learner, &*model, chunk),
                )
            })?;
            if inherited.of_batch().is_committed {
                return Ok(trained.model);
            }
            if trained.refused > 0 {
                let what =
                    "a record has the wrong number of features, an invalid label, or a number that is not finite";
                return Err(Error::new(ErrorKind::Program, format!("model `{label}`: {what}. Filter such records")));
            }
            if trained.is_discarded {
                return Err(Error::configuration(format!(
                    "a batch would make model `{label}` infinite or NaN. Scale the features, or lower the step size"
                )));
            }
            Ok(trained.model)
        });
        let state = if every_batch { state.every_batch() } else { state };
        Ok(Model { state, load: Arc::new(|model| Ok(model.clone())), explain: |_, error| error })
    }

    fn with_model<M: 'static, S: Value + Sync, U: Send + 'static>(
        self,
        model: &Model<'g, M, S>,
        f: impl Fn(&M, T) -> U + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        self.with_model_in_chunks(model, move |model, chunk| {
            Ok(chunk.into_iter().map(|record| f(model, record)).collect())
        })
    }

    fn with_model_in_chunks<M: 'static, S: Value + Sync, U: Send + 'static>(
        self,
        model: &Model<'g, M, S>,
        f: impl Fn(&M, Vec<T>) -> Result<Vec<U>> + Send + Sync + 'static,
    ) -> DStream<'g, U> {
        let (load, explain) = (model.load.clone(), model.explain);
        self.with_global_state(&model.state, move |state, chunk| {
            let model = load(state)?;
            f(&model, chunk).map_err(|error| explain(&model, error))
        })
    }
}
