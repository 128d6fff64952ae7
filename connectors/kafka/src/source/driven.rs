//! A [`KafkaSource`] as the engine drives it.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use millpond_connector::cluster::Task;
use millpond_connector::source::{
    Admin, Backlog, Capabilities, Decode, Division, FedRecord, FormerPositions, NextTime, Pacing, PartitionPosition,
    Plan, PlanRequest, Prefetch, Replay, Source, SourcePartition, SourceStart, SourceStatus, Use, by_partition,
};
use millpond_connector::{BatchTime, Error, ErrorKind, Result};

use super::options::Subscription;
use super::partition::{Content, Partition};
use super::prefetch::Prefetched;
use super::running::Running;
use super::{KafkaSource, StartingOffsets, keyed, queues};
use crate::position::partition_name;

impl<D: Decode> Source for KafkaSource<D> {
    type Item = D::Item;

    fn kind(&self) -> &'static str {
        "kafka"
    }

    /// Empty: positions name their topics, so a replay reads what was planned even if the subscription has changed.
    fn identity(&self) -> String {
        String::new()
    }

    fn describe(&self) -> String {
        let topics = match &self.options.subscription {
            Subscription::Topics(topics) => topics.join(", "),
            Subscription::Pattern(pattern) => pattern.clone(),
            Subscription::Assigned(all) => {
                Vec::from_iter(all.iter().map(|(topic, at)| format!("{topic}/{at}"))).join(", ")
            }
        };
        format!("Kafka topic {topics} at {}", self.options.brokers)
    }

    fn replay(&self) -> Replay {
        if self.options.keep_records_in_log { Replay::FromLog } else { Replay::ByPosition }
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            division: if self.options.is_co_partitioned { Division::Keys } else { Division::Partitions },
            ..Capabilities::default()
        }
    }

    fn divide(&mut self, task: &Task) -> Result<()> {
        self.options.task = Some(task.clone());
        Ok(())
    }

    fn reads(&self, partition: &str) -> Result<bool> {
        let (_, number) = crate::position::parse_partition_name(partition)?;
        Ok(self.options.task.as_ref().is_none_or(|task| task.has_partition(number.unsigned_abs())))
    }

    fn inherit(&self, former: FormerPositions<'_>) -> Result<Vec<PartitionPosition>> {
        let has_whole_topics = !matches!(self.options.subscription, Subscription::Assigned(_));
        if let Some(task) = self.options.task.as_ref().filter(|_| self.options.is_co_partitioned && has_whole_topics) {
            keyed::check_former(former, &self.options, task)?;
        }
        by_partition(former, &|partition| self.reads(partition))
    }

    /// May be called again after a failure. Received records are dropped and read again.
    fn start(&mut self, start: SourceStart) -> Result<()> {
        let prefetched = self.prefetched.take();
        self.stop();
        self.options.check()?;
        let running =
            Running::start(Arc::new(self.options.clone()), start, &self.metrics, prefetched, self.decoder.lookups())?;
        self.running = Some(running);
        Ok(())
    }

    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        let running = self.running.as_mut().ok_or_else(not_started)?;
        running.plan(request)
    }

    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<D::Item>>>> {
        let running = self.running.as_mut().ok_or_else(not_started)?;
        let (parts, answers) = (running.read(plan)?, running.answers.of_plan(&plan.positions)?);
        let partition = |(key, records, is_at_end, content)| -> Arc<dyn SourcePartition<D::Item>> {
            Arc::new(Partition {
                key,
                records,
                is_at_end,
                content,
                answers: Arc::clone(&answers),
                keyed_tasks: self
                    .options
                    .task
                    .as_ref()
                    .filter(|_| self.options.is_co_partitioned)
                    .map(|task| task.count),
                decoder: Arc::clone(&self.decoder),
                on_malformed: self.options.on_malformed,
                metrics: Arc::clone(&self.metrics),
            })
        };
        Ok(parts.into_iter().map(partition).collect())
    }

    fn release(&mut self, committed: BatchTime) {
        if let Some(running) = &mut self.running {
            running.release(committed);
        }
    }

    fn stop_receiving(&mut self, _: Duration) -> Result<()> {
        if let Some(running) = &mut self.running {
            running.stop_receiving();
        }
        Ok(())
    }

    fn backlog(&self) -> Backlog {
        Backlog {
            has_pending: self.running.as_ref().is_some_and(Running::has_logged_records),
            can_hurry: self.options.limits.are_open(),
            is_ready: self.running.as_ref().is_some_and(|running| running.shared.queues().has_pending()),
            is_behind: self
                .running
                .as_ref()
                .is_some_and(|running| running.shared.queues().are_behind(&self.options.limits)),
            ..Backlog::default()
        }
    }

    fn is_idle(&mut self, _: &PlanRequest, waker: &Waker) -> Result<bool> {
        Ok(self.running.as_ref().is_some_and(|running| running.shared.is_idle(waker)))
    }

    fn status(&self) -> SourceStatus {
        let Some(running) = &self.running else { return SourceStatus::default() };
        let name = |(topic, partition): &queues::Key, queue: &queues::PartitionQueue| {
            (queues::is_reached(queue) && !queue.gone).then(|| partition_name(topic, *partition))
        };
        SourceStatus {
            partitions: running.shared.queues().status(name),
            lost_records: self.metrics.lost_offsets(),
            held_back_partitions: self.metrics.held_back_partitions(),
            ..SourceStatus::default()
        }
    }

    fn stop(&mut self) {
        self.running = None;
    }

    fn feed(&self, records: Vec<FedRecord>) -> Result<Arc<dyn SourcePartition<D::Item>>> {
        Ok(Arc::new(Partition {
            key: ("fed".into(), 0),
            records: records.len() as u64,
            is_at_end: true,
            content: Content::Fed(records),
            keyed_tasks: None,
            answers: Arc::default(),
            decoder: Arc::clone(&self.decoder),
            on_malformed: self.options.on_malformed,
            metrics: Arc::clone(&self.metrics),
        }))
    }

    fn pacing(&mut self) -> &mut dyn Pacing {
        self
    }

    fn admin(&mut self) -> &mut dyn Admin {
        self
    }
}

impl<D: Decode> Pacing for KafkaSource<D> {
    fn prefetch(&mut self, prefetch: &Prefetch<'_>) {
        // `start` reports wrong settings.
        if self.options.check().is_ok() {
            self.prefetched = Prefetched::begin(&self.options, prefetch);
        }
    }

    /// With a record limit per batch, missed batches share the backlog. Without one, the newest batch takes all of it.
    fn pending_since(&mut self, request: &PlanRequest) -> Result<Option<BatchTime>> {
        let limits = self.options.limits.of_batch(request);
        let running = self.running.as_mut().ok_or_else(not_started)?;
        let has_limit = limits.most.or(limits.total).is_some();
        Ok((has_limit && running.has_backlog(&limits)).then(BatchTime::default))
    }

    fn survey_partitions(&mut self) -> bool {
        self.options.surveys = true;
        true
    }

    fn is_loaded(&mut self) -> bool {
        self.running.as_mut().is_some_and(|running| running.load.is_complete(&running.shared))
    }

    fn reload(&mut self) -> bool {
        self.running.as_mut().map(|running| running.load.reset()).is_some()
    }

    fn expect_use(&mut self, usage: Use<'_>) {
        if let Use::Aligned(limit_ms) = usage {
            self.options.block_span_ms = limit_ms;
        }
    }

    fn next_time(&self) -> Option<NextTime> {
        self.running.as_ref()?.shared.queues().next_time(|queue| queue.origin.is_read && queues::is_reached(queue))
    }

    fn is_fetching(&self, request: &PlanRequest) -> bool {
        let limits = self.options.limits.of_batch(request);
        self.running.as_ref().is_some_and(|running| running.shared.is_fetching(&limits))
    }
}

impl<D: Decode> Admin for KafkaSource<D> {
    /// A rescale needs the positions of all cluster tasks.
    fn can_plan_again(&self, _: &Plan, is_first: bool) -> bool {
        !is_first || self.options.starting == StartingOffsets::Earliest && self.options.task.is_none()
    }

    fn needs(&self, application: &str) -> Result<Vec<millpond_connector::Need>> {
        self.options.needs(application)
    }

    fn join_cluster(&mut self) {
        self.options.is_in_cluster = true;
    }

    fn check_start(&self, positions: &[PartitionPosition]) -> Result<()> {
        self.options.check_new_topics(&crate::position::topics_of(positions))
    }

    fn seek(&self, position: &[u8], to: millpond_connector::source::SeekTo) -> Result<Vec<u8>> {
        Ok(crate::position::Position::decode(position)?.moved(to)?.encode())
    }
}

fn not_started() -> Error {
    Error::new(ErrorKind::Stopped, "the Kafka source is not started")
}
