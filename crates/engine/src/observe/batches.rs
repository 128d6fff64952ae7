//! Reports the progress of batches to listeners, metrics and rate controllers. The state machine does not depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::listen::{
    AccumulatorInfo, BatchInfo, Bus, CheckpointInfo, Event, InputInfo, OperatorInfo, ReceiverInfo, RecoveryInfo,
};
use super::status::Status;
use crate::graph::source::AnySource;
use crate::protocol::pacing::rate::{Backpressure, RateController};
use millpond_connector::error::{Error, Result};
use millpond_connector::incidents::Counted;
use millpond_connector::log::BatchPlan;
use millpond_connector::printable;
use millpond_connector::source::{SourceEvent, without_record};
use millpond_connector::time::BatchTime;

use super::metrics::Metrics;
use crate::compute::exec::Reported;
use crate::protocol::settings::Settings;

/// Tracks submitted batches until they complete, and publishes their events.
pub(crate) struct Observer {
    metrics: Arc<Metrics>,
    bus: Arc<Bus>,
    sources: Vec<SourceWatch>,
    under_way: BTreeMap<BatchTime, UnderWay>,
    /// By source; empty without rate control.
    rates: Vec<RateController>,
    /// The newest batch whose incidents are counted.
    counted: Option<BatchTime>,
}

struct UnderWay {
    info: BatchInfo,
    committed: bool,
    /// The state is being frozen for a checkpoint, which counts towards the processing delay.
    freezing: bool,
}

impl Observer {
    /// # Errors
    /// Fails if the rate control settings are invalid.
    pub(crate) fn new(
        bus: Arc<Bus>,
        metrics: Arc<Metrics>,
        status: &Arc<Status>,
        sources: &[AnySource],
        settings: &Settings,
    ) -> Result<Self> {
        let controller = |control: &Backpressure| -> Result<Vec<RateController>> {
            sources.iter().map(|source| control.controller(source.name(), settings.batch_interval)).collect()
        };
        let rates = settings.backpressure.as_ref().map(controller).transpose()?.unwrap_or_default();
        let watch = |number: usize, source: &AnySource| SourceWatch {
            metrics: metrics.clone(),
            bus: bus.clone(),
            status: status.clone(),
            number,
            name: source.name().clone(),
            kind: source.kind(),
            receives: Arc::default(),
        };
        let sources = sources.iter().enumerate().map(|(number, source)| watch(number, source)).collect();
        Ok(Observer { metrics, bus, sources, under_way: BTreeMap::new(), rates, counted: None })
    }

    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    pub(crate) fn source(&self, number: usize) -> &SourceWatch {
        &self.sources[number]
    }

    pub(crate) fn live(&self, now_ms: u64) {
        self.bus.send(Event::Started(now_ms));
    }

    /// Returns the maximum number of records that the next batch may take from a source.
    pub(crate) fn max_records(&self, source: usize) -> Option<u64> {
        self.rates.get(source)?.max_records()
    }

    /// Reports that a batch's plan is durable.
    pub(crate) fn submitted(&mut self, plan: &BatchPlan, records_behind: Option<u64>, now_ms: u64) {
        let input = |source: &SourceWatch| {
            let planned = plan.sources.iter().find(|planned| *planned.source == *source.name);
            let records = planned.map_or(0, |planned| planned.plan.records);
            let max_records = self.max_records(source.number);
            InputInfo { max_records, ..InputInfo::new(source.number, source.name.clone(), records) }
        };
        let mut info = BatchInfo::submitted(plan.last, self.sources.iter().map(input).collect(), now_ms);
        (info.first, info.records_behind) = (plan.first, records_behind);
        self.bus.send(Event::BatchSubmitted(info.clone()));
        self.under_way.insert(plan.last, UnderWay { info, committed: false, freezing: false });
    }

    /// Reports that a batch starts computing. Returns whether listeners are notified, which they are not for a replay
    /// of a committed batch.
    pub(crate) fn started(&mut self, batch: BatchTime, now_ms: u64) -> bool {
        let Some(under_way) = self.under_way.get_mut(&batch) else { return false };
        if under_way.info.start_ms.is_none() {
            under_way.info.start_ms = Some(now_ms);
            self.bus.send(Event::BatchStarted(under_way.info.clone()));
        }
        true
    }

    /// Records what a computed batch added to the accumulators, and what its tasks reported.
    pub(crate) fn computed(
        &mut self,
        batch: BatchTime,
        accumulators: Vec<AccumulatorInfo>,
        reported: Reported,
        now_ms: u64,
    ) {
        let records = |name: &Arc<str>| reported.records.iter().find(|(operator, _)| operator == name);
        let operators = reported.times.iter().map(|(name, busy)| {
            let records = records(name).map_or(0, |(_, records)| *records);
            let event_time = reported.event_times.iter().find(|event_time| event_time.operator == *name);
            OperatorInfo {
                name: name.clone(),
                busy: *busy,
                records,
                results: reported.results.iter().find(|(function, _)| function == name).map(|(_, results)| *results),
                unmatched_records: reported
                    .unmatched
                    .iter()
                    .find(|(join, _)| join == name)
                    .map(|(_, records)| *records),
                late_records: event_time.map_or(0, |event_time| event_time.late),
                late_by_pacing: event_time.map_or(0, |event_time| event_time.late_by_pacing),
                watermark_ms: event_time.and_then(|event_time| event_time.watermark_ms),
                held_back_by: event_time.and_then(|event_time| event_time.held_back_by.clone()),
            }
        });
        self.worked(batch, operators);
        if let Some(under_way) = self.under_way.get_mut(&batch) {
            for input in &mut under_way.info.inputs {
                let mut of_source = reported.malformed.iter().filter(|malformed| malformed.source == input.source);
                input.malformed = of_source.clone().map(|malformed| malformed.records).sum();
                input.malformed_example = of_source.next().map(|malformed| malformed.example.clone());
            }
            under_way.info.accumulators = accumulators;
            under_way.info.computed_ms = Some(now_ms);
        }
    }

    /// Counts the incidents of a batch, unless a recovery has computed it again.
    pub(crate) fn noted(&mut self, batch: BatchTime, noted: Vec<Counted>) {
        if self.counted < Some(batch) {
            self.counted = Some(batch);
            self.metrics.incidents.keep(noted);
        }
    }

    /// Records how long sinks took to write and commit a batch.
    pub(crate) fn busy(&mut self, batch: BatchTime, times: Vec<(Arc<str>, Duration)>) {
        self.worked(
            batch,
            times.into_iter().map(|(name, busy)| OperatorInfo {
                name,
                busy,
                records: 0,
                results: None,
                unmatched_records: None,
                late_records: 0,
                late_by_pacing: 0,
                watermark_ms: None,
                held_back_by: None,
            }),
        );
    }

    /// Adds what operators and sinks did for a batch. The tasks that encode a sink's output report under its name too.
    fn worked(&mut self, batch: BatchTime, operators: impl Iterator<Item = OperatorInfo>) {
        let Some(under_way) = self.under_way.get_mut(&batch) else { return };
        for operator in operators {
            match under_way.info.operators.iter_mut().find(|known| known.name == operator.name) {
                Some(known) => {
                    known.busy += operator.busy;
                    known.records += operator.records;
                    known.results = known.results.into_iter().chain(operator.results).reduce(|a, b| a + b);
                    known.unmatched_records = operator.unmatched_records.or(known.unmatched_records);
                    known.late_records += operator.late_records;
                    known.late_by_pacing += operator.late_by_pacing;
                    known.watermark_ms = known.watermark_ms.max(operator.watermark_ms);
                    known.held_back_by = known.held_back_by.take().or(operator.held_back_by);
                }
                None => under_way.info.operators.push(operator),
            }
        }
    }

    pub(crate) fn freezing(&mut self, batch: BatchTime) {
        if let Some(under_way) = self.under_way.get_mut(&batch) {
            under_way.freezing = true;
        }
    }

    pub(crate) fn frozen(&mut self, batch: BatchTime, now_ms: u64) {
        if let Some(under_way) = self.under_way.get_mut(&batch) {
            under_way.freezing = false;
            self.complete_if_done(batch, now_ms);
        }
    }

    /// Reports that every batch up to this one is committed.
    pub(crate) fn committed(&mut self, batch: BatchTime, now_ms: u64) {
        let batches: Vec<BatchTime> = self.under_way.range(..=batch).map(|(batch, _)| *batch).collect();
        for batch in batches {
            if let Some(under_way) = self.under_way.get_mut(&batch) {
                under_way.committed = true;
                self.complete_if_done(batch, now_ms);
            }
        }
    }

    /// Reports an in-process recovery, which may find that a batch with an unknown outcome was committed.
    pub(crate) fn recovered(&mut self, committed: BatchTime, recovery: RecoveryInfo, now_ms: u64) {
        self.metrics.recovered();
        self.bus.send(Event::Recovered(recovery));
        self.under_way.values_mut().for_each(|under_way| under_way.freezing = false);
        self.committed(committed, now_ms);
    }

    /// Reports a checkpoint.
    pub(crate) fn checkpointed(&self, checkpoint: CheckpointInfo) {
        self.metrics.checkpointed(checkpoint.took, checkpoint.bytes);
        self.bus.send(Event::Checkpointed(checkpoint));
    }

    /// Reports that the context stops; with an error, the running batch is completed as failed.
    pub(crate) fn stopped(&mut self, failure: Option<&Error>, now_ms: u64) {
        let running = self.under_way.iter().find(|(_, under_way)| under_way.info.start_ms.is_some());
        let (Some(error), Some((&batch, _))) = (failure, running) else { return };
        if let Some(mut under_way) = self.under_way.remove(&batch) {
            under_way.info.end_ms = Some(now_ms);
            under_way.info.failure = Some(error.to_string());
            self.tell_completed(under_way.info);
        }
    }

    fn complete_if_done(&mut self, batch: BatchTime, now_ms: u64) {
        let done = |under_way: &UnderWay| under_way.committed && !under_way.freezing;
        if !self.under_way.get(&batch).is_some_and(done) {
            return;
        }
        let Some(UnderWay { mut info, .. }) = self.under_way.remove(&batch) else { return };
        info.end_ms = Some(now_ms);
        if let (Some(processing), Some(scheduling)) = (info.processing_delay_ms(), info.scheduling_delay_ms()) {
            for (controller, input) in self.rates.iter_mut().zip(&info.inputs) {
                controller.completed(now_ms, input.records, processing, scheduling);
                if let Some(rate) = controller.rate() {
                    self.metrics.rate(&input.source, rate);
                }
            }
        }
        self.tell_completed(info);
    }

    /// Publishes the completed batch, including its output operations.
    fn tell_completed(&self, mut info: BatchInfo) {
        let heard = self.bus.progress().batch(info.time);
        info.output_operations = heard.map(|heard| heard.output_operations).unwrap_or_default();
        self.metrics.completed(&info);
        self.bus.send(Event::BatchCompleted(info));
    }
}

/// Publishes the events of one source. Can be cloned and used from any thread.
#[derive(Clone)]
pub(crate) struct SourceWatch {
    metrics: Arc<Metrics>,
    bus: Arc<Bus>,
    status: Arc<Status>,
    number: usize,
    name: Arc<str>,
    kind: &'static str,
    receives: Arc<AtomicBool>,
}

impl SourceWatch {
    pub(crate) fn started(&self) {
        if !self.receives.swap(true, Ordering::AcqRel) {
            self.bus.send(Event::ReceiverStarted(self.info(None)));
        }
    }

    pub(crate) fn stopped(&self) {
        if self.receives.swap(false, Ordering::AcqRel) {
            self.bus.send(Event::ReceiverStopped(self.info(None)));
        }
    }

    /// Handles an event from the source. Returns the error if it must stop the context.
    pub(crate) fn reports(&self, event: SourceEvent) -> Option<Error> {
        match event {
            SourceEvent::Started => self.started(),
            SourceEvent::Stopped => self.stopped(),
            SourceEvent::Unreadable(partitions) => self.metrics.unreadable(&self.name, partitions),
            SourceEvent::Error(error) => {
                tracing::warn!(source = %self.name, error = %printable::line(&error), "a source reports an error");
                self.metrics.source_error(&self.name);
                let what = format!("source `{}`: {}", self.name, without_record(&error.to_string()));
                self.status.update(|shown| shown.source_error = Some((what, Instant::now())));
                self.bus.send(Event::ReceiverError(self.info(Some(error.to_string()))));
            }
            SourceEvent::Fatal(error) => {
                self.bus.send(Event::ReceiverError(self.info(Some(error.to_string()))));
                return Some(error);
            }
        }
        None
    }

    fn info(&self, error: Option<String>) -> ReceiverInfo {
        ReceiverInfo { number: self.number, source: self.name.clone(), kind: self.kind, error }
    }
}
