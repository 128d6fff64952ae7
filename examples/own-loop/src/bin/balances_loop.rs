//! Keeps account balances with rdkafka and RocksDB. `tests/balances.rs` shows when they go wrong.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Parser;
use millpond_own_loop::{Balance, Options, Payment};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientConfig, ClientContext, Message};
use rocksdb::{DB, WriteBatch};

/// Remembers whether a delivery has failed, which `flush` does not report.
struct Failed(AtomicBool);

impl ClientContext for Failed {}

impl ProducerContext for Failed {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, _: ()) {
        self.0.fetch_or(result.is_err(), Ordering::Relaxed);
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let Options { brokers, input, output, directory } = Options::parse();
    let stop = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(signal_hook::consts::SIGTERM, stop.clone())?;
    let db = DB::open_default(directory)?;
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .set("group.id", "balances")
        .set("group.instance.id", "balances-0") // A restart does not wait for a rebalance.
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()?;
    let producer: BaseProducer<Failed> = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .set("enable.idempotence", "true")
        .create_with_context(Failed(AtomicBool::new(false)))?;
    consumer.subscribe(&[&input])?;
    eprintln!("ready");

    while !stop.load(Ordering::Relaxed) {
        let mut changed = HashMap::new();
        let deadline = Instant::now() + Duration::from_millis(200);
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let Some(polled) = consumer.poll(left) else { break };
            // The client reconnects by itself.
            let Ok(message) = polled.inspect_err(|error| eprintln!("{error}")) else { continue };
            let payment: Payment = serde_json::from_slice(message.payload().unwrap_or_default())?;
            let before = match changed.get(&payment.account) {
                Some(cents) => *cents,
                None => db.get(&payment.account)?.map_or(Ok(0), |bytes| serde_json::from_slice(&bytes))?,
            };
            let cents: i64 = before + payment.cents;
            let balance = serde_json::to_vec(&Balance { payment: payment.id, cents })?;
            let record = BaseRecord::to(&output).key(&payment.account).payload(&balance);
            producer.send(record).map_err(|(error, _)| error)?;
            changed.insert(payment.account, cents);
        }
        if changed.is_empty() {
            continue;
        }
        // 1. Output.
        producer.flush(Duration::from_secs(120))?;
        if producer.context().0.load(Ordering::Relaxed) {
            return Err("a balance was not delivered".into());
        }
        // 2. State.
        let mut batch = WriteBatch::default();
        changed.iter().for_each(|(account, cents)| batch.put(account, cents.to_string()));
        db.write(batch)?;
        db.flush_wal(true)?;
        // 3. Offsets come last, so no payment is skipped.
        consumer.commit_consumer_state(CommitMode::Sync)?;
    }
    Ok(())
}
