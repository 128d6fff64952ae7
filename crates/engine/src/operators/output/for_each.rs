//! Outputs without a sink: `for_each_rdd`, `print` and `discard`.

use std::io::Write;
use std::sync::Arc;

use super::computing;
use crate::compute::exec::run_stages;
use crate::compute::rdd::Rdd;
use crate::graph::output::{BatchOutputs, Output};
use crate::graph::run::{BatchRun, for_user};
use crate::graph::scope::Scope;
use crate::graph::stream::DStream;
use millpond_connector::error::{BoxError, Error, ErrorKind, Result};
use millpond_connector::remedy::FOR_EACH;
use millpond_connector::time::BatchTime;

struct ForEachRdd<T, F> {
    label: Arc<str>,
    node: crate::graph::stream::Node<T>,
    slide_ms: u64,
    f: F,
}

impl<T, F> Output for ForEachRdd<T, F>
where
    T: Clone + Send + 'static,
    F: for<'b> Fn(Rdd<'b, T>, BatchTime) -> Result<()> + Send,
{
    fn name(&self) -> &str {
        &self.label
    }

    fn run(&self, run: &Arc<BatchRun>, _: &BatchOutputs) -> Result<()> {
        if !run.env.is_slide(self.slide_ms) {
            return Ok(());
        }
        let rdd = for_user(self.node.rdd(run)?, &self.label);
        // Keyed state moves on whether the function looks at all partitions or not.
        if !rdd.op.dependencies().is_empty() {
            run_stages(&run.env.executor, run.env.batch, rdd.op.dependencies())?;
        }
        run.env.executor.reports.measure(&self.label, || (self.f)(rdd, run.env.batch))
    }
}

impl<'g, T: Clone + Send + 'static> DStream<'g, T> {
    /// Calls a function with each batch's `Rdd` and time, in order. At least once: after a crash it is called again for
    /// batches whose fate was open, so make its writes idempotent by the batch time.
    ///
    /// An error, or a panic, fails the batch. `?` takes errors of any type.
    ///
    /// ```
    /// use millpond::prelude::*;
    /// # fn f(counts: DStream<'_, (String, u64)>) {
    /// counts.for_each_rdd(|rdd, time| {
    ///     std::fs::write(format!("{}.txt", time.as_ms()), format!("{} words\n", rdd.count()?))?;
    ///     Ok(())
    /// });
    /// # }
    /// ```
    #[track_caller]
    pub fn for_each_rdd(
        self,
        f: impl for<'b> Fn(Rdd<'b, T>, BatchTime) -> Result<(), BoxError> + Send + Sync + 'static,
    ) {
        let label = self.graph.last_step("for_each_rdd", &format!("{}.for_each_rdd", self.label), self.lineage.clone());
        self.needs_complete_results();
        if self.graph.tasks().is_some() && !matches!(self.scope, Scope::Own | Scope::Gathered) {
            self.graph.fail(format!(
                "{FOR_EACH} on `{}` gets only the records of one task at a time. Add .per_task() before it if that is what you want",
                self.label
            ));
        }
        if self.scope == Scope::Gathered {
            self.graph.needs_batches(&self.lineage);
        }
        if self.graph.is_elsewhere(&self.scope) {
            return;
        }
        self.graph.needs_every_batch();
        let outside = self.graph.outside();
        let f = move |rdd: Rdd<'_, T>, time| {
            // The trials of a search have no effects.
            if outside.occasion().is_trial {
                return rdd.count().map(drop);
            }
            f(rdd, time).map_err(|error| Error::of_function(format!("{FOR_EACH} failed"), error))
        };
        self.graph.with_program(|parts| parts.calls.with_effects = Some(self.label.clone()));
        self.graph.add_output(Box::new(ForEachRdd { label, node: self.node(), slide_ms: self.slide_ms, f }));
    }

    /// Computes the stream only for the state of its operators.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # fn f(payments: DStream<'_, (String, u64)>) {
    /// payments.fold_state("cards", 0, |spent, cents| spent + cents).served().discard();
    /// # }
    /// ```
    pub fn discard(self) {
        self.graph.add_output(computing(&format!("{}.for_each_rdd", self.label).into(), self.node()));
    }

    /// Prints the first ten records of each batch to standard output. At least once, like [`for_each_rdd`](DStream::for_each_rdd).
    #[track_caller]
    pub fn print(self)
    where
        T: std::fmt::Debug,
    {
        self.print_first(10);
    }

    /// Prints the first `n` records of each batch to standard output. See [`print`](DStream::print).
    #[track_caller]
    pub fn print_first(self, n: usize)
    where
        T: std::fmt::Debug,
    {
        self.graph.called("print");
        self.needs_complete_results();
        self.per_task().for_each_rdd(move |rdd, time| {
            let records = rdd.take(n + 1)?;
            let mut text = format!("-------------------------------------------\nBatch: {time}\n-------------------------------------------\n");
            for record in records.iter().take(n) {
                text += &format!("{record:?}\n");
            }
            if records.len() > n {
                text += "...\n";
            }
            let mut out = std::io::stdout().lock();
            match writeln!(out, "{text}").and_then(|()| out.flush()) {
                // Whoever read it has gone, as `head` does: no reason to fail a batch.
                Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
                Err(error) => Err(Error::new(ErrorKind::Program, "cannot write to standard output").with_source(error).into()),
                Ok(()) => Ok(()),
            }
        });
    }
}
