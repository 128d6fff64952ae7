//! A new model reaches all tasks through a Kafka topic, and its file through the checkpoint store.

use millpond::prelude::*;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};
use millpond_ml::prelude::*;
use millpond_ml::{Deploy, Deployment, Trees};

use crate::support::{TwoTasks, brokers, topic, values};

/// Returns a model with a constant score, which is too large for a Kafka record.
fn constant(score: u32) -> String {
    let padding = "\n".repeat(2 << 20);
    format!(
        "tree\nnum_tree_per_iteration=1\nmax_feature_idx=0\nTree=0\nnum_leaves=1\nleaf_value={score}\nend of trees{padding}"
    )
}

#[test]
fn ml14_a_model_reaches_both_tasks_through_kafka_and_outlives_their_machine() {
    let (app, input, models, output) = (TwoTasks::new(), topic(2), topic(1), topic(1));
    let start = || {
        let deploy = Deploy::<Trees>::new("model", constant(1)).unwrap().through(KafkaTopic::on(brokers(), models));
        let in_graph = deploy.clone();
        let running = app.start(move |graph| {
            let (model, task) = (in_graph.model(graph).unwrap(), graph.task_number());
            let lines = graph.source("lines", KafkaSource::subscribe(brokers(), [input]).utf8());
            let scores = lines.with_model(&model, move |trees, _| format!("task {task}: {}", trees.score(&[0.0])));
            scores.sink("out", KafkaSink::to(brokers(), output));
        });
        (deploy, running)
    };
    let round = |number: usize| {
        let lines = [0, 1].map(|partition| Outgoing::value("line").partition(partition));
        Producer::new(brokers()).unwrap().produce(input, lines).unwrap();
        let mut new = values(output, 2 * number).split_off(2 * number - 2);
        new.sort();
        new
    };
    let (deploy, running) = start();
    assert_eq!(round(1), ["task 0: 1", "task 1: 1"]);
    let version = deploy.replace(constant(2)).unwrap();
    for task in 0..2 {
        let deployed = || running.tasks().get(&task)?.state::<(), Deployment>("model").ok()?.get(&()).ok()?;
        wait_until(LIMIT, "the new model", || Ok(deployed().filter(|new| new.version() == Some(&version)))).unwrap();
    }
    assert_eq!(round(2), ["task 0: 2", "task 1: 2"]);
    running.stop().unwrap();

    let (_, running) = start();
    assert_eq!(round(3), ["task 0: 2", "task 1: 2"]);
    running.stop().unwrap();
}
