//! A join with a table in a topic.

use millpond::prelude::*;
use millpond::source::{RowEdit, TableChange, TableEdit};
use millpond::{BoxError, Cluster};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{LIMIT, Outgoing, Producer, read_committed, wait_until};
use serde::de::DeserializeOwned;

struct Merchant(u64);

impl TableChange for Merchant {
    type Row = u64;

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, u64>>, BoxError> {
        Ok(Some(TableEdit::Row {
            key: serde_json::from_value(self.0.into())?,
            generation: 0,
            edit: RowEdit::Put(self.0),
        }))
    }
}

/// The payments are older than their merchants, and need more memory than the sources have. One partition stays empty.
#[test]
fn every_payment_finds_its_merchant_also_after_downtime_and_in_a_cluster() {
    let brokers = KafkaBroker::shared().bootstrap_servers();
    for is_cluster in [false, true] {
        let (place, topics) = (tempfile::tempdir().unwrap(), ["merchants", "payments", "paid"].map(unique_name));
        topics.iter().for_each(|topic| KafkaBroker::shared().create_topic(topic, 3, &[]).unwrap());
        for ids in [0..600, 600..1200] {
            let [merchants, payments, paid] = topics.clone();
            let record = |id: usize, bytes| Outgoing::value(format!("{id:bytes$}")).partition(id as i32 % 2);
            let mut producer = Producer::new(brokers).unwrap();
            producer.produce(&payments, ids.clone().rev().map(|id| record(id, 10_000))).unwrap();
            producer.produce(&merchants, ids.clone().map(|id| record(id, 1))).unwrap();
            let builder = StreamingContext::builder(&paid).directory(place.path().join("pond"));
            let builder = builder.batch_interval(milliseconds(200));
            let pipeline = move |graph: &Graph<'_>| {
                let rows = KafkaSource::subscribe(brokers, [&merchants]).max_records_per_partition(60).json();
                let table = graph.source("merchants", rows).map(Merchant).as_table(|id| *id).loaded_first();
                let payments = graph.source("payments", KafkaSource::subscribe(brokers, [&payments]).json::<u64>());
                let joined = payments.map(|id| (id, ())).shuffle("by-merchant").left_join_table(&table);
                joined.map(|(_, ((), row))| row.is_some().to_string()).sink("out", KafkaSink::to(brokers, &paid));
                Ok(())
            };
            let check = || {
                let all = || Ok(Some(read_committed(brokers, &topics[2])?).filter(|all| all.len() >= ids.end));
                let all = wait_until(LIMIT, "all payments", all).unwrap();
                assert_eq!(all.iter().filter(|record| record.value_text() == "true").count(), ids.end);
            };
            if is_cluster {
                let checkpoints = place.path().join("checkpoints").display().to_string();
                let cluster = Cluster::on(brokers).tasks(2).only(0..2).checkpoints(checkpoints);
                let running = builder.cluster(cluster).open(pipeline).unwrap().start().unwrap();
                check();
                running.stop_gracefully().unwrap();
            } else {
                let running =
                    builder.memory(mebibytes(8)).align_sources(seconds(1)).open(pipeline).unwrap().start().unwrap();
                check();
                running.stop_gracefully().unwrap();
            }
        }
    }
}
