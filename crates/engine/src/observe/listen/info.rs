//! The information that listeners receive about batches, outputs and sources.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::time::BatchTime;

/// The input of a batch from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InputInfo {
    /// Number of the source, in graph order.
    pub number: usize,
    /// Name of the source.
    pub source: Arc<str>,
    /// Number of records.
    pub records: u64,
    /// The limit that backpressure set for this batch.
    pub max_records: Option<u64>,
    /// Number of malformed records among them, available once the batch has been computed.
    pub malformed: u64,
    /// Where one of them was read, if there are any.
    pub malformed_example: Option<String>,
}

impl InputInfo {
    /// Creates the input information without a limit.
    ///
    /// ```
    /// # use millpond::listen::InputInfo;
    /// let input = InputInfo::new(0, "lines", 20);
    /// assert_eq!((&*input.source, input.records, input.max_records), ("lines", 20, None));
    /// ```
    pub fn new(number: usize, source: impl Into<Arc<str>>, records: u64) -> Self {
        InputInfo { number, source: source.into(), records, max_records: None, malformed: 0, malformed_example: None }
    }
}

/// How long an operator or a sink was busy with a batch.
///
/// ```
/// # use millpond::listen::BatchInfo;
/// fn slowest(batch: &BatchInfo) -> Option<&str> {
///     batch.operators.iter().max_by_key(|operator| operator.busy).map(|operator| &*operator.name)
/// }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OperatorInfo {
    /// Name of the operator or the sink. One without a name has the place of its call: `flat_map at src/main.rs:12`.
    pub name: Arc<str>,
    /// For an operator, how long its functions ran, summed over all threads. For a sink, how long it took to write and
    /// commit the output.
    pub busy: Duration,
    /// Number of records that it received.
    pub records: u64,
    /// For a function such as that of `map` or `filter`, the number of records that it passed on.
    pub results: Option<u64>,
    /// For `join_table`, the number of records that it has dropped because their keys have no row.
    pub unmatched_records: Option<u64>,
    /// For an operator over event time, the number of records that came too late.
    pub late_records: u64,
    /// How many of them are late only because the watermark kept pace with the batches while all input was silent.
    pub late_by_pacing: u64,
    /// For an operator over event time, how far event time has come, in ms since the Unix epoch.
    pub watermark_ms: Option<u64>,
    /// The partition of the input that the watermark waits for. `None` if all are idle.
    pub held_back_by: Option<Arc<str>>,
}

/// A batch's contribution to an accumulator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccumulatorInfo {
    /// Name of the accumulator.
    pub name: Arc<str>,
    /// Amount added by this batch.
    pub added: i64,
    /// Value after this batch.
    pub value: i64,
}

/// The progress of a batch. Times are milliseconds since the Unix epoch, by the context's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchInfo {
    /// The batch time.
    pub time: BatchTime,
    /// The first batch time covered. It is earlier than `time` if batches without input were planned and committed
    /// together, because they were missed or because computation fell behind.
    pub first: BatchTime,
    /// Input from each source, in order of their numbers.
    pub inputs: Vec<InputInfo>,
    /// When the batch's plan became durable.
    pub submission_ms: u64,
    /// Records that were available and in no batch when this one was planned, if a source knows. Sources are asked about
    /// once per second.
    pub records_behind: Option<u64>,
    /// When computation started.
    pub start_ms: Option<u64>,
    /// When every sink had committed the batch and, if a checkpoint follows, its state was frozen.
    pub end_ms: Option<u64>,
    /// The output operations started so far, by number.
    pub output_operations: Vec<OutputOperationInfo>,
    /// When the last task had ended.
    pub computed_ms: Option<u64>,
    /// How long each operator and each sink was busy, available once the batch has completed.
    pub operators: Vec<OperatorInfo>,
    /// Why the batch failed permanently, if it did.
    pub failure: Option<String>,
    /// Contributions to the accumulators, available once the batch has completed.
    pub accumulators: Vec<AccumulatorInfo>,
}

impl BatchInfo {
    /// Creates the information of a newly submitted batch.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo}};
    /// let batch = BatchInfo::submitted(BatchTime::from_ms(1000), vec![InputInfo::new(0, "lines", 20)], 1002);
    /// assert_eq!((batch.submission_ms, batch.start_ms), (1002, None));
    /// ```
    pub fn submitted(time: BatchTime, inputs: Vec<InputInfo>, submission_ms: u64) -> Self {
        BatchInfo {
            time,
            first: time,
            inputs,
            submission_ms,
            records_behind: None,
            start_ms: None,
            end_ms: None,
            output_operations: Vec::new(),
            computed_ms: None,
            operators: Vec::new(),
            failure: None,
            accumulators: Vec::new(),
        }
    }

    /// Returns the number of records from all sources.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo}};
    /// let inputs = vec![InputInfo::new(0, "lines", 20), InputInfo::new(1, "users", 1)];
    /// assert_eq!(BatchInfo::submitted(BatchTime::from_ms(1000), inputs, 1002).records(), 21);
    /// ```
    pub fn records(&self) -> u64 {
        self.inputs.iter().map(|input| input.records).sum()
    }

    /// Returns the time from submission to start, in ms; `None` before the start.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo}};
    /// let mut batch = BatchInfo::submitted(BatchTime::from_ms(1000), vec![InputInfo::new(0, "lines", 20)], 1002);
    ///
    /// batch.start_ms = Some(1005);
    /// assert_eq!(batch.scheduling_delay_ms(), Some(3));
    /// ```
    pub fn scheduling_delay_ms(&self) -> Option<u64> {
        Some(self.start_ms?.saturating_sub(self.submission_ms))
    }

    /// Returns the time from start to end, in ms; `None` before the end. It includes computing, committing to every
    /// sink, and freezing the state if a checkpoint follows.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo}};
    /// let mut batch = BatchInfo::submitted(BatchTime::from_ms(1000), vec![InputInfo::new(0, "lines", 20)], 1002);
    ///
    /// (batch.start_ms, batch.end_ms) = (Some(1005), Some(1045));
    /// assert_eq!(batch.processing_delay_ms(), Some(40));
    /// ```
    pub fn processing_delay_ms(&self) -> Option<u64> {
        Some(self.end_ms?.saturating_sub(self.start_ms?))
    }

    /// Returns the time from submission to end, in ms; `None` before the end.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo}};
    /// let mut batch = BatchInfo::submitted(BatchTime::from_ms(1000), vec![InputInfo::new(0, "lines", 20)], 1002);
    ///
    /// (batch.start_ms, batch.end_ms) = (Some(1005), Some(1045));
    /// assert_eq!(batch.total_delay_ms(), Some(43));
    /// ```
    pub fn total_delay_ms(&self) -> Option<u64> {
        Some(self.scheduling_delay_ms()? + self.processing_delay_ms()?)
    }

    /// Returns how long the batch waited, was computed and was committed, in ms. A batch that was found committed after a
    /// crash has only waited.
    pub(crate) fn phases_ms(&self) -> [u64; 3] {
        let end_ms = self.end_ms.unwrap_or_default();
        let start_ms = self.start_ms.unwrap_or(end_ms);
        let computed_ms = self.computed_ms.unwrap_or(end_ms);
        let times = [self.submission_ms, start_ms, computed_ms, end_ms];
        [0, 1, 2].map(|phase| times[phase + 1].saturating_sub(times[phase]))
    }

    /// Returns the errors of the output operations that failed in the last attempt, by number.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::{BatchInfo, InputInfo, OutputOperationInfo}};
    /// let mut batch = BatchInfo::submitted(BatchTime::from_ms(1000), vec![InputInfo::new(0, "lines", 20)], 1002);
    ///
    /// let mut output = OutputOperationInfo::started(batch.time, 0, "counts-out", 1005);
    /// output.failure = Some("the disk is full".into());
    /// batch.output_operations.push(output);
    /// assert_eq!(batch.failure_reasons()[&0], "the disk is full");
    /// ```
    pub fn failure_reasons(&self) -> BTreeMap<usize, &str> {
        let operations = self.output_operations.iter();
        operations.filter_map(|operation| Some((operation.number, operation.failure.as_deref()?))).collect()
    }

    /// Adds or updates an output operation.
    pub(crate) fn operation(&mut self, operation: &OutputOperationInfo) {
        match self.output_operations.binary_search_by_key(&operation.number, |known| known.number) {
            Ok(place) => self.output_operations[place] = operation.clone(),
            Err(place) => self.output_operations.insert(place, operation.clone()),
        }
    }
}

/// An output operation of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutputOperationInfo {
    /// The batch.
    pub batch: BatchTime,
    /// Number of the output operation. They run in registration order.
    pub number: usize,
    /// Name of the sink, or the graph position of a `for_each_rdd` or `print`.
    pub name: Arc<str>,
    /// When it started.
    pub start_ms: u64,
    /// When it ended.
    pub end_ms: Option<u64>,
    /// Why it failed, if it did.
    pub failure: Option<String>,
}

impl OutputOperationInfo {
    /// Creates the information of an output operation that has just started.
    ///
    /// ```
    /// # use millpond::{BatchTime, listen::OutputOperationInfo};
    /// let output = OutputOperationInfo::started(BatchTime::from_ms(1000), 0, "counts-out", 1005);
    /// assert_eq!((&*output.name, output.end_ms), ("counts-out", None));
    /// ```
    pub fn started(batch: BatchTime, number: usize, name: impl Into<Arc<str>>, start_ms: u64) -> Self {
        OutputOperationInfo { batch, number, name: name.into(), start_ms, end_ms: None, failure: None }
    }
}

/// A checkpoint, which contains the state after a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckpointInfo {
    /// The batch.
    pub batch: BatchTime,
    /// How long it took to write, in parallel with the next batches.
    pub took: Duration,
    /// Size of its files in bytes. Most of them are shared with earlier checkpoints.
    pub bytes: u64,
}

/// A recovery inside the process.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryInfo {
    /// When it began, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// How long it took, until the next batch could be computed.
    pub took: Duration,
    /// Number of planned batches after the newest checkpoint, which are applied from the log or
    /// computed.
    pub replayed_batches: u64,
    /// The error that made it necessary.
    pub reason: String,
}

/// A source and its last error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReceiverInfo {
    /// Number of the source, in graph order.
    pub number: usize,
    /// Name of the source.
    pub source: Arc<str>,
    /// The kind of source: `kafka`, `files`, `socket`, `receiver`.
    pub kind: &'static str,
    /// The reported error, if any.
    pub error: Option<String>,
}
