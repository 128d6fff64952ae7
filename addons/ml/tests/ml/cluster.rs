//! Models in an application with three tasks, whose topics are in memory. `tests/cluster` at the root has a real Kafka.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use millpond::cluster_storage::{ClusterStorage, MemoryTasks, Task};
use millpond::files::MemoryFiles;
use millpond::prelude::*;
use millpond::source::{OwnedRecord, PartitionedLog, PartitionedSource, Relay, RelayWriter, Source};
use millpond::{Error, Result, Running, StreamingContext};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployment};
use millpond_testkit::Collection;
use tempfile::TempDir;

use crate::deploy::scores;
use crate::models::{Sum, Total, seen};
use crate::trees::stump;

/// Has a partition for each task, each with all records.
#[derive(Clone, Default)]
struct Topic(Arc<Mutex<Vec<Vec<u8>>>>);

impl Topic {
    fn push(&self, value: impl Into<Vec<u8>>) {
        self.0.lock().unwrap().push(value.into());
    }
}

impl PartitionedLog for Topic {
    fn partitions(&mut self) -> Result<Vec<String>> {
        let tasks = (0..3).map(|number| Task { application: String::new(), number, count: 3 });
        Ok(tasks.filter_map(|task| ('a'..='z').map(String::from).find(|name| task.has_name(name))).collect())
    }

    fn fetch(&mut self, _: &str, from: i64, max: usize, _: Duration) -> Result<Vec<OwnedRecord>> {
        let record = |(offset, value)| OwnedRecord { offset, value: Some(value), ..OwnedRecord::default() };
        Ok((0..).zip(self.0.lock().unwrap().clone()).skip(from as usize).take(max).map(record).collect())
    }

    fn ends(&mut self, _: &str) -> Result<Range<i64>> {
        Ok(0..self.0.lock().unwrap().len() as i64)
    }
}

impl Relay for Topic {
    fn source(&self) -> Box<dyn Source<Item = OwnedRecord>> {
        let topic = self.clone();
        Box::new(PartitionedSource::new("topic", move || Ok(topic.clone())))
    }

    fn shared_writer(&self) -> Box<dyn RelayWriter> {
        Box::new(self.clone())
    }

    fn exclusive_writer(&self, _: &str) -> Result<(Box<dyn RelayWriter>, Vec<u8>)> {
        Err(Error::configuration("models need no exclusive writer"))
    }
}

impl RelayWriter for Topic {
    fn write(&mut self, values: &[Vec<u8>], _: &[u8]) -> Result<()> {
        self.0.lock().unwrap().extend_from_slice(values);
        Ok(())
    }
}

type Pipeline = Box<dyn for<'g> Fn(DStream<'g, f64>) -> Result<DStream<'g, f64>> + Send + Sync>;

struct Application {
    storage: ClusterStorage,
    input: Topic,
    out: Collection,
    place: TempDir,
}

impl Application {
    fn new() -> Self {
        let storage = ClusterStorage {
            count: 3,
            only: Some(0..3),
            ..ClusterStorage::new(MemoryTasks::new(), MemoryFiles::new())
        };
        Application { storage, input: Topic::default(), out: Collection::new(), place: TempDir::new().unwrap() }
    }

    /// The pipeline gets the number 1 for each record.
    fn open(&self, machine: &str, pipeline: Pipeline) -> Result<StreamingContext> {
        let (input, out, mut storage) = (self.input.clone(), self.out.clone(), self.storage.clone());
        storage.member.program_version = Some("1".into());
        let builder = StreamingContext::builder("models").directory(self.place.path().join(machine));
        builder.batch_interval(milliseconds(200)).cluster(storage).open(move |graph| {
            pipeline(graph.source("input", input.source()).map(|_| 1.0)).map(|values| values.sink("out", out.sink()))
        })
    }

    /// Writes a record to each partition, and returns all output when their results are there.
    fn round(&self) -> Vec<f64> {
        self.input.push("");
        wait_until(&|| values(&self.out).len() >= 3 * self.input.0.lock().unwrap().len());
        let mut values = values(&self.out);
        values.sort_by(f64::total_cmp);
        values
    }
}

pub(crate) fn values(out: &Collection) -> Vec<f64> {
    let records = ["out", "out/0", "out/1", "out/2"]
        .into_iter()
        .flat_map(|sink| out.committed(sink))
        .flat_map(|batch| batch.records);
    records.map(|record| String::from_utf8(record.value.unwrap()).unwrap().parse().unwrap()).collect()
}

#[track_caller]
fn wait_until(condition: &dyn Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < minutes(2), "the condition never held");
        std::thread::sleep(milliseconds(20));
    }
}

fn all_have(running: &Running, version: &str) -> bool {
    let deployed = |task: &Running| task.state::<(), Deployment>("model").ok()?.get(&()).ok()?;
    running.tasks().values().filter_map(deployed).filter(|deployed| deployed.version() == Some(version)).count() == 3
}

#[test]
fn open_shows_the_line_that_a_cluster_needs() {
    let refusal = |pipeline| Application::new().open("a", pipeline).err().unwrap().to_string();
    let said = refusal(Box::new(|values| Ok(seen(values.clone(), &values.train("total", Sum::Plain)?))));
    assert!(said.contains("`total` needs all records") && said.ends_with(".gather(\"all\")"), "{said}");
    let said = refusal(Box::new(|values| Ok(seen(values.clone(), &values.gather("all").train("total", Sum::Plain)?))));
    assert!(said.contains("`total` is only in the first task") && said.ends_with(".gather(\"all\")"), "{said}");
    let said = refusal(Box::new(|values| scores(values, &Deploy::new("model", stump(1))?)));
    assert!(said.contains(".through(KafkaTopic::on("), "{said}");
}

#[test]
fn a_gathered_model_learns_from_all_tasks_and_moves_to_another_machine() {
    let application = Application::new();
    for (machine, expected) in [("a", 3.0), ("b", 6.0)] {
        let pipeline: Pipeline = Box::new(|values| {
            let all = values.gather("all");
            Ok(seen(all.clone(), &all.train("total", Sum::Plain)?))
        });
        let running = application.open(machine, pipeline).unwrap().start().unwrap();
        application.round();
        let total = || running.tasks().get(&0)?.state::<(), Total>("total").ok()?.get(&()).ok()?;
        wait_until(&|| total().is_some_and(|total| total.sum == expected));
        running.stop().unwrap();
    }
}

#[test]
fn ml14_every_task_gets_the_newest_announced_model() {
    let (application, topic) = (Application::new(), Topic::default());
    let start = |machine| {
        let deploy = Deploy::new("model", stump(1)).unwrap().through(topic.clone());
        (
            deploy.clone(),
            application.open(machine, Box::new(move |values| scores(values, &deploy))).unwrap().start().unwrap(),
        )
    };
    let (deploy, running) = start("a");
    // A process has died between its file and its record.
    let _ = application.storage.checkpoints.write_once("model-model-000001".as_ref(), stump(9).as_bytes()).unwrap();
    topic.push(r#"{"model":"other","number":7,"version":"0123456789abcdef","bytes":9}"#);
    assert_eq!(application.round(), [1.0; 3]);
    deploy.replace(stump(2)).unwrap();
    let version = deploy.replace(stump(3)).unwrap();
    let overtaken = topic.0.lock().unwrap()[1].clone();
    topic.push(overtaken);
    wait_until(&|| all_have(&running, &version));
    assert_eq!(application.round()[3..], [3.0; 3]);
    running.stop().unwrap();

    let (deploy, running) = start("b");
    assert_eq!(application.round()[3..], [3.0; 6]);
    // The numbers continue although the newest file is gone.
    application.storage.checkpoints.delete("model-model-000003".as_ref()).unwrap();
    let version = deploy.replace(stump(4)).unwrap();
    wait_until(&|| all_have(&running, &version));
    topic.push(r#"{"model":"model","number":5,"version":"0123456789abcdef","bytes":9}"#);
    let ended = std::thread::spawn(move || running.await_termination());
    wait_until(&|| ended.is_finished());
    let error = ended.join().unwrap().unwrap_err().to_string();
    assert!(error.contains("model-model-000005 is missing"), "{error}");
}

#[test]
fn a_record_that_announces_no_model_fails() {
    let (application, topic) = (Application::new(), Topic::default());
    let deploy = Deploy::new("model", stump(1)).unwrap().through(topic.clone());
    let running = application.open("a", Box::new(move |values| scores(values, &deploy))).unwrap().start().unwrap();
    topic.push("no model");
    let ended = std::thread::spawn(move || running.await_termination());
    wait_until(&|| ended.is_finished());
    let error = ended.join().unwrap().unwrap_err().to_string();
    assert!(error.contains("announces no model"), "{error}");
}

#[test]
fn the_newest_of_the_versions_in_one_batch_is_used() {
    let (application, topic) = (Application::new(), Topic::default());
    let deploy = Deploy::new("model", stump(1)).unwrap().through(topic.clone());
    let versions = [2, 3].map(|number| {
        let (file, name) = (stump(number), format!("model-model-{number:06}"));
        let _ = application.storage.checkpoints.write_once(name.as_ref(), file.as_bytes()).unwrap();
        let version = deploy.version_of(file.as_bytes());
        topic.push(
            serde_json::json!({ "model": "model", "number": number, "version": version, "bytes": file.len() })
                .to_string(),
        );
        version
    });
    let running = application.open("a", Box::new(move |values| scores(values, &deploy))).unwrap().start().unwrap();
    wait_until(&|| all_have(&running, &versions[1]));
    running.stop().unwrap();
}
