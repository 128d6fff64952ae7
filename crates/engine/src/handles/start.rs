//! Opens an application, and starts it.

use std::fmt;

use millpond_connector::error::Result;

use super::{Either, Running};
use crate::cluster::{ClusterContext, InCluster};
use crate::context::OpenContext;
use crate::context::builder::Builder;
use crate::graph::Graph;
use crate::threads::pending::Pending;

/// An opened pipeline that has not started yet.
#[must_use = "a context does nothing before `start`"]
pub struct StreamingContext(pub(crate) Either<OpenContext, ClusterContext>);

impl fmt::Debug for StreamingContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        either!(&self.0, inner => inner.fmt(f))
    }
}

impl Builder {
    /// Calls `describe` to build the pipeline, and opens or creates the directory. `describe` runs once per start,
    /// because functions are never stored.
    ///
    /// ```
    /// # use millpond::{StreamingContext, source::{Queue, QueueSource}, sink::FileSink};
    /// # fn main() -> millpond::Result<()> {
    /// # let place = tempfile::tempdir().unwrap();
    /// # let (pond, output) = (place.path().join("words.pond"), place.path().join("out"));
    /// # let queue = Queue::new();
    /// # queue.push(vec!["to".to_owned(), "be".to_owned()]);
    /// let context = StreamingContext::builder("words").directory(&pond).open(|graph| {
    ///     let words = graph.source("words", QueueSource::one_at_a_time(&queue).replayable());
    ///     words.sink("out", FileSink::text(&output));
    ///     Ok(())
    /// })?;
    /// context.start()?.stop_gracefully()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// - [`Configuration`](millpond_connector::ErrorKind::Configuration) if a setting or name is invalid, an output cannot be exactly-once,
    ///   or the directory is in use or belongs to another application.
    /// - [`Restore`](millpond_connector::ErrorKind::Restore) if the directory is corrupt.
    pub fn open(self, describe: impl FnOnce(&Graph<'_>) -> Result<()>) -> Result<StreamingContext> {
        Ok(StreamingContext(Either::Alone(self.open_boxed(Box::new(describe))?)))
    }

    /// Like [`open`](Builder::open), but also returns the value that `describe` returns.
    ///
    /// ```
    /// # use millpond::{StreamingContext, source::{Queue, QueueSource}, sink::FileSink};
    /// # fn main() -> millpond::Result<()> {
    /// # let place = tempfile::tempdir().unwrap();
    /// # let (pond, output) = (place.path().join("words.pond"), place.path().join("out"));
    /// # let queue = Queue::new();
    /// # queue.push(vec!["to".to_owned(), "be".to_owned()]);
    /// let (context, count) = StreamingContext::builder("words").directory(&pond).open_with(|graph| {
    ///     let count = graph.accumulator("words");
    ///     let counted = count.clone();
    ///     let words = graph.source("words", QueueSource::one_at_a_time(&queue).replayable());
    ///     words.inspect(move |_| counted.add(1)).sink("out", FileSink::text(&output));
    ///     Ok(count)
    /// })?;
    /// context.start()?.stop_gracefully()?;
    /// assert_eq!(count.value(), 2);
    /// # Ok(())
    /// # }
    /// ```
    pub fn open_with<R>(self, describe: impl FnOnce(&Graph<'_>) -> Result<R>) -> Result<(StreamingContext, R)> {
        let mut returned = None;
        let context = self.open(|graph| {
            returned = Some(describe(graph)?);
            Ok(())
        })?;
        Ok((context, returned.expect("a context is described before it is opened")))
    }
}

impl Builder<InCluster> {
    /// Checks the pipeline. `describe` runs for that, and again for each task that this process starts, so it may not give away what it has captured:
    /// clone it inside.
    ///
    /// ```
    /// use millpond::{Builder, StreamingContext, InCluster, source::PartitionedSource};
    /// # use millpond::source::{OwnedRecord, PartitionedLog};
    /// # struct Lines;
    /// # impl PartitionedLog for Lines {
    /// #     fn partitions(&mut self) -> millpond::Result<Vec<String>> { Ok(Vec::new()) }
    /// #     fn fetch(&mut self, _: &str, _: i64, _: usize, _: std::time::Duration) -> millpond::Result<Vec<OwnedRecord>> { Ok(Vec::new()) }
    /// #     fn ends(&mut self, _: &str) -> millpond::Result<std::ops::Range<i64>> { Ok(0..0) }
    /// # }
    ///
    /// fn open(builder: Builder<InCluster>, prefix: String) -> millpond::Result<StreamingContext> {
    ///     builder.open(move |graph| {
    ///         let (lines, prefix) = (PartitionedSource::new("lines", || Ok(Lines)), prefix.clone());
    ///         graph.source("lines", lines.utf8()).map(move |line| format!("{prefix}{line}")).print();
    ///         Ok(())
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// - [`Configuration`](millpond_connector::ErrorKind::Configuration) if a setting or name is invalid, or if an operator would see only the records of
    ///   one task. The message names the operator, and the line to add.
    pub fn open(self, describe: impl Fn(&Graph<'_>) -> Result<()> + Send + Sync + 'static) -> Result<StreamingContext> {
        Ok(StreamingContext(Either::Cluster(self.open_process(describe)?)))
    }
}

impl StreamingContext {
    /// Returns a builder for the application with this id: 1 to 100 letters, digits, `.`, `_` or `-`. Sinks identify
    /// the application by it, like Kafka's `application.id`, so it must not change between starts.
    pub fn builder(application: &str) -> Builder {
        Builder::new(application)
    }

    /// Recovers from an earlier process if there was one, and starts processing batches on background threads. Blocks
    /// until the context is live, which includes waiting for unavailable brokers.
    ///
    /// A context can only be started once. To start again, open the directory again.
    ///
    /// A process of a cluster returns when it has joined. Its tasks come later.
    ///
    /// ```compile_fail
    /// # fn twice(context: millpond::StreamingContext) -> millpond::Result<()> {
    /// let running = context.start()?;
    /// running.stop()?;
    /// context.start()?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns any error that prevents the context from going live. Nothing is lost, and you can start again.
    pub fn start(self) -> Result<Running> {
        Ok(Running(match self.0 {
            Either::Alone(context) => Either::Alone(context.start()?),
            Either::Cluster(process) => Either::Cluster(process.start()?),
        }))
    }

    /// Like [`start`](Self::start), without blocking the thread.
    pub fn start_async(self) -> Pending<Running> {
        Pending::of_thread(move || self.start())
    }

    /// Starts the context and blocks until it stops. SIGTERM and SIGINT stop it gracefully.
    ///
    /// Tells systemd when the context is ready and when it stops (`Type=notify`), and sends signs of life
    /// (`WatchdogSec`).
    ///
    /// # Errors
    /// Returns the error that stopped the context; a signal is not an error.
    pub fn run_until_signal(self) -> Result<()> {
        self.run_until_signal_with(|_| ())
    }

    /// Like [`run_until_signal`](StreamingContext::run_until_signal), and calls `ready` once, when the context is live
    /// and the positions of all inputs are durable. Records produced after that cannot be missed.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(context: StreamingContext) -> millpond::Result<()> {
    /// context.run_until_signal_with(|running| println!("ready: {:?}", running.progress()))
    /// # }
    /// ```
    pub fn run_until_signal_with(self, ready: impl FnOnce(&Running)) -> Result<()> {
        match self.0 {
            Either::Alone(context) => {
                context.run_until_signal_with(|context| ready(&Running(Either::Alone(context.clone()))))
            }
            Either::Cluster(process) => {
                process.run_until_signal_with(|process| ready(&Running(Either::Cluster(process.clone()))))
            }
        }
    }
}
