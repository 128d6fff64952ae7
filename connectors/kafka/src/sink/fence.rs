//! Fencing: a new producer ends the last transaction of every older one. The cursors then show what was committed.

use std::time::Duration;

use super::client::Cluster;
use super::group::{Group, State, Transaction};
use super::producer::{Failure, Outcome, TransactionalProducer};
use crate::limits::{fit, sizes};
use crate::settings::Settings;
use millpond_connector::sink::Cursor;
use millpond_connector::{Error, ErrorKind, Result, controls};

/// Number of producers that ask one after the other whether the last transaction has ended, before one waits for it.
const QUICK_PRODUCERS: usize = 4;
/// Number of them that connect before the first fence. The second one usually finds the transaction aborted.
const SPARE_PRODUCERS: usize = 2;
/// Time after which no further one asks. librdkafka lets the first one ask again after half a second.
const QUICK_LIMIT: Duration = Duration::from_millis(250);
/// Time after which the first one may be about to ask again.
const REPEAT_LIMIT: Duration = Duration::from_millis(400);

/// Returns a producer that has fenced every earlier one of its id. `new` creates producers. If the last transaction of an
/// earlier one is open, several ask one after the other, which is faster than one that asks again.
pub(crate) fn fence(
    cluster: &dyn Cluster,
    limit: Duration,
    new: &mut dyn FnMut() -> Result<TransactionalProducer>,
) -> Result<Outcome<TransactionalProducer>> {
    let (mut answered, since) = (Vec::with_capacity(QUICK_PRODUCERS), cluster.now());
    loop {
        let is_quick = answered.len() < QUICK_PRODUCERS && cluster.now() - since < QUICK_LIMIT;
        if !is_quick {
            // They would ask again, and fence the one that succeeds.
            answered.clear();
        }
        let mut producer = new()?;
        match producer.init(limit, is_quick) {
            // The broker was slow. An earlier producer may have asked again meanwhile, and fenced this one.
            Ok(true) if !answered.is_empty() && cluster.now() - since >= REPEAT_LIMIT => {}
            Ok(true) => return Ok(Ok(producer)),
            Ok(false) => answered.push(producer),
            Err(failure) => return Ok(Err(failure)),
        }
    }
}

impl Group {
    /// Fences every earlier producer of this id and of `old_ids`, then reads the cursor, which is final now. `seen` is
    /// the generation from the sink's last fence.
    pub(crate) fn fence(&self, sink: &str, seen: u64, old_ids: &[String]) -> Result<(u64, Option<Cursor>)> {
        let mut state = self.state();
        state.peeked.clear();
        let is_new = state.producer.is_some()
            && state.generation > seen
            && matches!(state.transaction, Transaction::None | Transaction::Committed(..));
        if !is_new {
            if state.generation == 0 {
                let count = if state.is_first_start { 1 } else { SPARE_PRODUCERS };
                self.add_spares(&mut state, count);
                self.cursors.check_group(&self.offsets_group)?;
            }
            self.replace_producer(&mut state)?;
            state.generation += 1;
        }
        for id in old_ids {
            self.shut_out(&state.settings, id)?;
        }
        millpond_connector::failpoints::reach(crate::failpoint::SINK_FENCED);
        if !is_new {
            // Negative control: trusts the return codes of this process's commits instead of reading the cursors.
            let believed = (controls::broken("break-commit-code-trusted") || controls::broken("break-expired-ignored"))
                && !state.committed.is_empty();
            if !believed {
                state.committed = self.cursors.read_cursors(&state.names)?;
            }
            state.transaction = Transaction::None;
            state.searched = state.names.clone();
        } else if !state.searched.contains(sink) {
            state.committed = self.cursors.read_cursors(&state.names)?;
            state.searched = state.names.clone();
        }
        Ok((state.generation, state.committed.get(sink).cloned()))
    }

    /// Replaces the producer. Afterwards, every earlier transaction is decided and requests of older producers are
    /// rejected.
    fn replace_producer(&self, state: &mut State) -> Result<()> {
        state.producer = None;
        state.transaction = Transaction::Unknown;
        state.offsets.forget();
        self.cursors.create(state.replicas.max(1))?;
        let mut spare = std::mem::take(&mut state.spare);
        tracing::debug!(id = self.transactional_id, spare = spare.len(), "fencing");
        let fenced = fence(&*self.clients, self.broker_timeout, &mut || {
            let mut producer = spare.pop().map_or_else(|| self.new_producer(state), Ok)?;
            for (topic, placement) in &state.topics {
                producer.add_topic(topic, *placement)?;
            }
            producer.add_topic(self.cursors.topic(), self.cursors.placement())?;
            Ok(producer)
        })?;
        state.producer = Some(fenced.map_err(|failure| self.lose(state, failure))?);
        tracing::debug!(id = self.transactional_id, spare = spare.len(), "fenced");
        Ok(())
    }

    /// Creates the producers of the first fence. They connect in the background, and do not affect a running process.
    pub(super) fn connect_ahead(&self) {
        let mut state = self.state();
        if state.generation == 0 {
            // A follower can wait for weeks. Its second producer connects while the first one asks.
            self.add_spares(&mut state, if self.is_in_cluster { 1 } else { SPARE_PRODUCERS });
        }
    }

    fn add_spares(&self, state: &mut State, count: usize) {
        // What fails here fails again in the fence, and is reported then.
        while state.spare.len() < count
            && let Ok(producer) = self.new_producer(state)
        {
            state.spare.insert(0, producer);
        }
    }

    fn new_producer(&self, state: &State) -> Result<TransactionalProducer> {
        let mut id = self.transactional_id.clone();
        if controls::broken("break-fence-skipped") {
            id += &format!("-{}", std::process::id());
        }
        let mut settings = state.settings.for_application(&self.application);
        fit(&mut settings, sizes(state.limits.values()));
        settings.limit_queue(self.buffer_bytes);
        TransactionalProducer::new(&self.clients, &self.brokers, &id, &settings)
    }

    /// Fences the producers of an earlier id.
    fn shut_out(&self, settings: &Settings, id: &str) -> Result<()> {
        let settings = settings.for_application(&self.application);
        let mut producer = TransactionalProducer::new(&self.clients, &self.brokers, id, &settings)?;
        producer.init(self.broker_timeout, false).map(drop).map_err(|failure| match failure {
            Failure::Abort(error) | Failure::Producer { error, .. } => error,
        })
    }

    /// Replaces the producer if a request of the last transaction may still be in flight. With version 1 of the
    /// protocol, the broker could apply it to the next transaction. The new producer fences it.
    pub(super) fn renew_if_suspect(&self, state: &mut State) -> Result<()> {
        let goes_on =
            |producer: &TransactionalProducer| !producer.is_suspect() || controls::broken("break-producer-not-renewed");
        if state.producer.as_ref().is_some_and(goes_on) {
            return Ok(());
        }
        tracing::info!(id = self.transactional_id, "the connection was lost: a new producer is needed");
        let committed = std::mem::take(&mut state.committed);
        self.replace_producer(state)?;
        let found = self.cursors.read_cursors(&state.names)?;
        // The cursors must match what this process believes it committed.
        let differs = committed.iter().find(|(sink, cursor)| found.get(*sink) != Some(cursor));
        if let Some((sink, cursor)) = differs {
            let what =
                format!("the cursor of sink `{sink}` is not that of batch {}, the last one committed", cursor.batch);
            return Err(Error::new(ErrorKind::Retry, what));
        }
        state.committed = found;
        state.transaction = Transaction::None;
        Ok(())
    }
}
