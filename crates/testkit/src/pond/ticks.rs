//! Moves the clock of a test, and waits for its batches.

use std::collections::BTreeSet;
use std::time::Duration;

use millpond::{Error, Result};

use super::{LIMIT, TestPond, names};

impl TestPond {
    /// Advances the clock by one batch interval, and blocks until that batch is committed.
    ///
    /// # Panics
    /// If the batch fails or takes longer than a minute.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// pond.tick().tick();
    /// assert_eq!(pond.progress().map(|progress| progress.committed), Some(BatchTime::from_ms(2000)));
    /// ```
    #[track_caller]
    pub fn tick(&mut self) -> &mut Self {
        if let Err(error) = self.try_tick() {
            panic!("the batch failed: {error}");
        }
        self
    }

    /// Like [`tick`](TestPond::tick), for batches that may fail.
    ///
    /// # Errors
    /// The error that stopped the context, or [`ErrorKind::Configuration`](millpond::ErrorKind::Configuration) if the
    /// test fed something that is not a source of the pipeline.
    ///
    /// ```
    /// # use millpond::prelude::*;
    /// # use millpond_testkit::TestPond;
    /// # let mut pond = TestPond::new(|graph| {
    /// #     graph.source("lines", FileSource::directory("/in")).sink("out", FileSink::json("/out"));
    /// #     Ok(())
    /// # });
    /// let error = pond.feed("liens", ["first"]).try_tick().unwrap_err();
    /// assert!(error.to_string().contains("the pipeline's sources are `lines`"));
    /// ```
    #[track_caller]
    pub fn try_tick(&mut self) -> Result<()> {
        self.start()?;
        for (source, batches) in &mut self.input {
            if let Some(records) = batches.pop_front() {
                self.feed.feed(source, records);
                self.fed.insert(source.clone());
            }
        }
        self.pass(1)
    }

    /// Lets time pass, rounded up to whole batches. What was fed comes in the first. Those in which nothing would happen are left out, as
    /// in production, so a month of timers takes a moment.
    ///
    /// # Panics
    /// If a batch fails.
    #[track_caller]
    pub fn advance(&mut self, time: Duration) -> &mut Self {
        let batches = time.as_millis().div_ceil(self.interval.as_millis()) as u64;
        let passed = self.try_tick().and_then(|()| if batches > 1 { self.pass(batches - 1) } else { Ok(()) });
        if let Err(error) = passed {
            panic!("the batch failed: {error}");
        }
        self
    }

    /// Advances the clock by this many batches, and waits for the commit of the last.
    fn pass(&mut self, batches: u64) -> Result<()> {
        self.start()?;
        let time = Duration::from_millis(self.interval.as_millis() as u64 * batches);
        let next = self.next_batch() + (time - self.interval);
        let Some(running) = &self.running else { return Ok(()) };
        self.clock.advance(time);
        let outcome = running.await_committed(next, LIMIT);
        if running.context_state() == millpond::ContextState::Stopped {
            self.crash();
        }
        let fed = std::mem::take(&mut self.fed);
        if let Err(error) = outcome {
            return Err(match fed.is_empty() {
                true => error,
                false => error.context(format!("with records fed to {}", names(&fed))),
            });
        }
        self.newest = next;
        if self.crashes {
            self.crash();
        }
        self.check_sources(&fed)
    }

    /// Returns an error if something was fed that is not a source.
    fn check_sources(&self, fed: &BTreeSet<String>) -> Result<()> {
        let sources = self.collection.sources();
        // Unknown if the pipeline has no sink.
        let unknown = fed.iter().find(|fed| !sources.is_empty() && sources.iter().all(|(source, _)| source != *fed));
        unknown.map_or(Ok(()), |unknown| {
            let sources = names(sources.iter().map(|(source, _)| source));
            Err(Error::configuration(format!("the test feeds `{unknown}`, but the pipeline's sources are {sources}")))
        })
    }
}
