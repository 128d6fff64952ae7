//! Another number of tasks, with shuffles and positions in a real Kafka.

use millpond::prelude::*;
use millpond::{Cluster, Running};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{LIMIT, Outgoing, Producer, wait_until};
use tempfile::TempDir;

use crate::support::{brokers, topic, values};

const WORDS: usize = 30;

#[test]
fn four_tasks_continue_two_and_every_word_is_counted_once() {
    let (input, output, place) = (topic(4), topic(1), TempDir::new().unwrap());
    let (old, new) = (unique_name("two"), unique_name("four"));
    let cluster =
        |id: &str, tasks| crate::cluster().tasks(tasks).checkpoints(place.path().join(id).display().to_string());
    let start = |id: &str, cluster_of_id: Cluster| -> Running {
        let builder = StreamingContext::builder(id).directory(place.path().join(unique_name("machine")));
        let builder = builder.batch_interval(milliseconds(200)).cluster(cluster_of_id);
        let builder = if id == new { builder.rescale_from(&old, cluster(&old, 2)) } else { builder };
        let context = builder.open(move |graph| {
            let words = graph.source("words", KafkaSource::subscribe(brokers(), [input]).utf8());
            let counts = words.map(|word| (word, 1_u64)).shuffle("by-word").fold_state("counts", 0, |a, b| a + b);
            counts.map(|(word, count)| format!("{word} {count}")).sink("out", KafkaSink::to(brokers(), output));
            Ok(())
        });
        context.unwrap().start().unwrap()
    };
    let mut producer = Producer::new(brokers()).unwrap();
    let word = |word| Outgoing::value(format!("word{word:02}")).key(format!("{word}"));
    let mut write = || producer.produce(input, (0..WORDS).map(word)).unwrap();
    let (first, second) = (start(&old, cluster(&old, 2).only(0..1)), start(&old, cluster(&old, 2).only(1..2)));
    write();
    values(output, WORDS);
    // What task 1 sends to task 0 from now on stays in the shuffle.
    first.stop_gracefully().unwrap();
    write();
    wait_until(LIMIT, "task 1", || Ok(Some(()).filter(|()| values(output, 0).len() > WORDS))).unwrap();
    second.stop_gracefully().unwrap();

    // Two processes seal the old tasks at the same time.
    let running = [0..2, 2..4].map(|tasks| start(&new, cluster(&new, 4).only(tasks)));
    values(output, 2 * WORDS);
    write();
    values(output, 3 * WORDS);
    running.into_iter().for_each(|running| running.stop_gracefully().unwrap());
    let mut counts = values(output, 0);
    counts.sort_by_key(|count| count.split(' ').next().map(str::to_owned));
    let expected = (0..WORDS).flat_map(|word| (1..=3).map(move |count| format!("word{word:02} {count}")));
    assert_eq!(counts, expected.collect::<Vec<_>>());

    let error = start(&old, cluster(&old, 2).only(0..2)).await_tasks(1, LIMIT).expect_err("it has ended for good");
    assert!(error.to_string().contains(&format!("application `{new}` has continued")), "{error}");
}
