//! The command line: a workload, its options, and an earlier run to compare with.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::pipeline::{Kind, Pipeline};
use crate::report::{self, Report};
use crate::{
    Failure, batchwise, calls, checkpoint, csv_rows, event_close, event_count, files, kafka_latency, kafka_throughput,
    keyed_count, kill, large_batch, moves, postgres, postgres_changes, reads, recover, resident, shapes, tables, tasks,
    timeouts, wal, window,
};

/// Measures Millpond. Prints one JSON object per run, on one line.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    workload: Workload,
    /// After each run, print the ratio of its results to those of an earlier run of the same workload, read from a file
    /// with its output.
    #[arg(long, global = true, value_name = "PREVIOUS.json")]
    against: Option<PathBuf>,
    /// Where to write the data of the runs, on the disk to be measured. Creates a directory there and deletes it
    /// afterwards.
    #[arg(long, global = true, value_name = "DIR", default_value = ".")]
    within: PathBuf,
    /// Number of runs. Each prints its own line.
    #[arg(long, global = true, default_value_t = 1)]
    runs: u32,
}

#[derive(Subcommand)]
enum Workload {
    /// Count records per key in one process, updating only touched keys, with a durable checkpoint every second; and
    /// compare with a plain loop.
    KeyedCount(keyed_count::Options),
    /// Count records per key and window of event time, in one process, with disorder.
    EventCount(event_count::Options),
    /// A join by time beside `join_table`, and changes to a large group of a table beside those to a small one.
    Tables(tables::Options),
    /// Time of a batch in which a window of event time closes for all keys.
    EventClose(event_close::Options),
    /// Time of a small batch with a large state in memory.
    Resident(resident::Options),
    /// Memory of a batch whose changes and output exceed `memory`, and of a start from its result.
    LargeBatch(large_batch::Options),
    /// Time of a batch in which a few of many keys time out.
    Timeouts(timeouts::Options),
    /// The cost of an operator with one key or with many, and that of missed batches.
    Shapes(shapes::Options),
    /// Checkpoints of a large state in which little has changed.
    Checkpoint(checkpoint::Options),
    /// Apply map, filter and flat_map to records of 100 bytes.
    Stateless(batchwise::Options),
    /// Count the words in lines of text, batch by batch.
    WordCount(batchwise::Options),
    /// Read a CSV file into structs, and compare with a plain loop over the `csv` crate.
    Csv(csv_rows::Options),
    /// Look-ups with `map_async` and `map_recorded`.
    Calls(calls::Options),
    /// Join two streams batch by batch.
    Join(batchwise::Options),
    /// Count the words of many small files, or of a few large ones.
    Files(files::Options),
    /// Append to the log, and compare with a plain loop of write and fdatasync.
    Wal(wal::Options),
    /// Count records per key from Kafka to Kafka, exactly once.
    KafkaCount(kafka_throughput::Options),
    /// Convert values to upper case from Kafka to Kafka, exactly once.
    KafkaPass(kafka_throughput::Options),
    /// Like `kafka-pass`, and set the timestamps of the records.
    KafkaStamp(kafka_throughput::Options),
    /// Count records per key and window of event time from Kafka to Kafka, exactly once.
    KafkaEvents(kafka_throughput::Options),
    /// Like `kafka-count`, over Avro records of ten fields with a schema registry.
    KafkaAvro(kafka_throughput::Options),
    /// The same records in JSON.
    KafkaJson(kafka_throughput::Options),
    /// CPU time of a count that is divided into tasks, by the number of processes.
    KafkaTasks(tasks::Options),
    /// Pauses of tasks with large state when processes are killed, stopped and added.
    KafkaMoves(moves::Options),
    /// Age of a record when a reader sees its count.
    KafkaLatency(kafka_latency::Options),
    /// Time from `kill -9` to the first new output.
    Recover(recover::Options),
    /// Time from a start after `kill -9` under full load until new records are committed.
    Kill(kill::Options),
    /// Read the state of a running pipeline from several threads.
    Reads(reads::Options),
    /// Write rows to a Postgres table.
    Postgres(postgres::Options),
    /// Bring the rows and changes of a Postgres table into keyed state.
    PostgresChanges(postgres_changes::Options),
    /// Sum each key over a sliding window and output all keys at each batch, with or without an inverse function.
    Window(window::Options),
    /// The process that the Kafka workloads start.
    #[command(hide = true)]
    Pipeline(Pipeline),
    /// The process that `kafka-tasks` starts.
    #[command(hide = true)]
    Share(tasks::Share),
    /// The process that `kafka-moves` starts.
    #[command(hide = true)]
    Member(moves::Member),
}

impl Arguments {
    pub(crate) fn run(&self) -> Result<(), Failure> {
        let previous = self.against.as_deref().map(report::read).transpose()?;
        for _ in 0..self.runs {
            let directory = tempfile::Builder::new().prefix("millpond-bench-").tempdir_in(&self.within)?;
            let report: Report = match &self.workload {
                Workload::KeyedCount(options) => keyed_count::run(options, directory.path())?,
                Workload::Tables(options) => tables::run(options, directory.path())?,
                Workload::EventCount(options) => event_count::run(options, directory.path())?,
                Workload::EventClose(options) => event_close::run(options, directory.path())?,
                Workload::Resident(options) => resident::run(options, directory.path())?,
                Workload::LargeBatch(options) => large_batch::run(options, directory.path())?,
                Workload::Timeouts(options) => timeouts::run(options, directory.path())?,
                Workload::Checkpoint(options) => checkpoint::run(options, directory.path())?,
                Workload::Stateless(options) => batchwise::stateless(options, directory.path())?,
                Workload::WordCount(options) => batchwise::word_count(options, directory.path())?,
                Workload::Csv(options) => csv_rows::run(options, directory.path())?,
                Workload::Calls(options) => calls::run(options, directory.path())?,
                Workload::Join(options) => batchwise::join(options, directory.path())?,
                Workload::Wal(options) => wal::run(options, directory.path())?,
                Workload::Files(options) => files::run(options, directory.path())?,
                Workload::Shapes(options) => shapes::run(options, directory.path())?,
                Workload::KafkaCount(options) => kafka_throughput::run(Kind::Count, options, directory.path())?,
                Workload::KafkaPass(options) => kafka_throughput::run(Kind::Pass, options, directory.path())?,
                Workload::KafkaStamp(options) => kafka_throughput::run(Kind::Stamp, options, directory.path())?,
                Workload::KafkaEvents(options) => kafka_throughput::run(Kind::Events, options, directory.path())?,
                Workload::KafkaAvro(options) => kafka_throughput::run(Kind::Avro, options, directory.path())?,
                Workload::KafkaJson(options) => kafka_throughput::run(Kind::Json, options, directory.path())?,
                Workload::KafkaLatency(options) => kafka_latency::run(options, directory.path())?,
                Workload::Window(options) => window::run(options, directory.path())?,
                Workload::Recover(options) => recover::run(options, directory.path())?,
                Workload::Postgres(options) => postgres::run(options, directory.path())?,
                Workload::PostgresChanges(options) => postgres_changes::run(options, directory.path())?,
                Workload::Reads(options) => reads::run(options, directory.path())?,
                Workload::Kill(options) => kill::run(options, directory.path())?,
                Workload::KafkaTasks(options) => tasks::run(options, directory.path())?,
                Workload::KafkaMoves(options) => moves::run(options, directory.path())?,
                Workload::Member(member) => return member.run(),
                Workload::Share(share) => return share.run(),
                Workload::Pipeline(pipeline) => return pipeline.run(),
            };
            println!("{}", report.line());
            if let Some(previous) = &previous {
                println!("{}", report.against(previous)?);
            }
        }
        Ok(())
    }
}
