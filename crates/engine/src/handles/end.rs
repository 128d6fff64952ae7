//! Runs an application to the end of its input.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use millpond_connector::error::{Error, Result};

use super::{Either, Running, StreamingContext};
use crate::context::builder::Builder;
use crate::graph::Graph;
use crate::graph::stream::DStream;

impl StreamingContext {
    /// Reads what the sources have now, closes all windows over event time, commits, and returns. After a kill, call it again.
    ///
    /// Without event time, the next run continues with new input. With it, the directory refuses further records, which would all be late.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(builder: millpond::Builder) -> millpond::Result<()> {
    /// let context = builder.open(|graph| {
    ///     graph.source("lines", FileSource::directory("in")).sink("out", FileSink::text("out"));
    ///     Ok(())
    /// })?;
    /// context.run_to_end()
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns the error that stopped the context. A cluster is refused.
    pub fn run_to_end(self) -> Result<()> {
        self.start_to_end()?.await_termination()
    }
}

/// Methods of `StreamingContext` for extensions.
#[easy_ext::ext(ContextEnd)]
impl StreamingContext {
    /// Like `run_to_end`, and returns when the context is live.
    pub fn start_to_end(mut self) -> Result<Running> {
        let Either::Alone(context) = &mut self.0 else {
            return Err(Error::configuration("a cluster cannot run to the end. Run the backfill without `cluster`"));
        };
        context.opened.settings.runs_to_end = true;
        self.start()
    }
}

impl Builder {
    /// Opens a pipeline, [runs it to the end](StreamingContext::run_to_end), and returns the records that a stream has had in this run.
    ///
    /// ```
    /// # use millpond::{prelude::*, source::{Queue, QueueSource}};
    /// # fn main() -> millpond::Result<()> {
    /// # let (place, queue) = (tempfile::tempdir().unwrap(), Queue::new());
    /// # queue.push(vec![1, 2]);
    /// # let (builder, numbers) = (StreamingContext::builder("doubles").directory(place.path()), QueueSource::one_at_a_time(&queue).replayable());
    /// let doubles = builder.collect(|graph| Ok(graph.source("numbers", numbers).map(|number| 2 * number)))?;
    /// assert_eq!(doubles, [2, 4]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Those of [`open`](Builder::open) and of `run_to_end`.
    pub fn collect<T: Clone + Send + 'static>(
        self,
        describe: impl for<'g> FnOnce(&Graph<'g>) -> Result<DStream<'g, T>>,
    ) -> Result<Vec<T>> {
        let batches = Arc::new(Mutex::new(BTreeMap::new()));
        let written = batches.clone();
        let context = self.open(|graph| {
            describe(graph)?.for_each_rdd(move |rdd, time| {
                let records = rdd.collect()?;
                let mut batches = written.lock().unwrap_or_else(PoisonError::into_inner);
                // A recovery repeats the batches from this one on.
                batches.split_off(&time);
                batches.extend((!records.is_empty()).then_some((time, records)));
                Ok(())
            });
            Ok(())
        })?;
        context.run_to_end()?;
        let batches = std::mem::take(&mut *batches.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(batches.into_values().flatten().collect())
    }
}
