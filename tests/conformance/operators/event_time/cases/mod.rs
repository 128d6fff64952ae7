//! Cases from the tests of Flink, Spark and Kafka Streams: the input of each batch, and what comes out of it.
//!
//! | in a table | |
//! |---|---|
//! | `a=3@1s` | a record with key `a`, value 3 and time 1000 ms. `a@999` has the value 1 and the time 999 ms |
//! | `a@1s..4s` | one record for each second, also the last one |
//! | `/` | the records after it belong to the right side of a join |
//! | `W2s` | sets the watermark after the batch. Flink's `Watermark(1999)` is `W2s` here |
//! | `a=3[0s-5s]` | the result of a window |
//! | `a=x+y@1s`, `a=x@1s` | a pair, and a record without a partner |
//! | `!a@1s` | a late record |
//!
//! A batch uses the watermark that follows from its own records. Spark uses it in the next batch, which can be one without data. Some
//! cases have a step more than the original, in which the last windows close.

mod chains;
mod duplicates;
mod joins;
mod sessions;
mod watermarks;
mod windows;

use std::time::Duration;

use millpond::event::{EventStream, Late, Watermarks, Window, Windowed};
use millpond::source::Queue;
use millpond::{DStream, Graph};

use crate::support::*;

/// The input of a batch, and its output in any order.
pub(crate) type Step = (&'static str, &'static str);

/// Key, value and time in ms.
type Record = (String, String, u64);

pub(crate) type Events<'g> = EventStream<'g, (String, String)>;

/// Results and late records, as in the tables.
pub(crate) type Outputs<'g> = (EventStream<'g, String>, DStream<'g, String>);

/// What the watermark follows.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Marks {
    /// The `W` in each input.
    Given,
    /// The records of the left and the right side, with the seconds by which they can be out of order.
    Bounds(u64, u64),
}

/// Records of one batch.
#[derive(Default)]
struct Batch {
    left: Vec<Record>,
    right: Vec<Record>,
    watermark: Vec<Record>,
}

fn ms(text: &str) -> u64 {
    let (number, unit_ms) = text.strip_suffix('s').map_or((text, 1), |seconds| (seconds, 1000));
    number.parse::<u64>().unwrap_or_else(|_| panic!("`{text}` is no time")) * unit_ms
}

fn time(at_ms: u64) -> String {
    if at_ms.is_multiple_of(1000) { format!("{}s", at_ms / 1000) } else { at_ms.to_string() }
}

fn span(window: Window) -> String {
    format!("[{}-{}]", time(window.start_ms), time(window.end_ms))
}

pub(crate) fn late<V>(late: Late<(String, V)>) -> String {
    format!("!{}@{}", late.record.0, time(late.time_ms))
}

/// Returns the records with numbers as values.
pub(crate) fn numbers(events: Events<'_>) -> EventStream<'_, (String, i64)> {
    events.map(|(key, value)| (key, value.parse().expect("a number")))
}

/// Adds up the values of each window.
pub(crate) fn sums(windows: Windowed<'_, String, i64>) -> Outputs<'_> {
    let (sums, too_late) = windows.reduce("sums", |a, b| a + b).split_late::<(String, i64)>();
    (sums.map(|((key, window), sum)| format!("{key}={sum}{}", span(window))), too_late.map(late))
}

fn parse(text: &str) -> Batch {
    let (mut batch, mut is_right) = (Batch::default(), false);
    for word in text.split_whitespace() {
        if let Some(at) = word.strip_prefix('W') {
            batch.watermark.push((String::new(), String::new(), ms(at)));
        } else if word == "/" {
            is_right = true;
        } else {
            let (record, times) = word.split_once('@').unwrap_or_else(|| panic!("`{word}` has no time"));
            let (key, value) = record.split_once('=').unwrap_or((record, "1"));
            let (first, last) = times.split_once("..").unwrap_or((times, times));
            let side = if is_right { &mut batch.right } else { &mut batch.left };
            side.extend((ms(first)..=ms(last)).step_by(1000).map(|at_ms| (key.to_owned(), value.to_owned(), at_ms)));
        }
    }
    batch
}

/// Creates a source. Records without a key only advance the watermark.
fn events<'g>(graph: &Graph<'g>, name: &str, queue: &Queue<Record>, bound: Duration) -> Events<'g> {
    let marks = Watermarks::bounded_out_of_orderness(bound).wait_for_idle().at_most_ahead(Duration::MAX);
    let records = graph.source(name, source(queue)).event_time(&format!("{name}-time"), |record| record.2, marks);
    records.filter(|(key, ..)| !key.is_empty()).map(|(key, value, _)| (key, value))
}

/// Runs the steps through an operator, once without a crash and once with one after each batch.
pub(crate) fn check(
    origin: &str,
    marks: Marks,
    steps: &[Step],
    operator: impl for<'g> Fn(Events<'g>, Events<'g>) -> Outputs<'g>,
) {
    let mut batches: Vec<Batch> = steps.iter().map(|(input, _)| parse(input)).collect();
    let bounds = match marks {
        Marks::Bounds(left_s, right_s) => [left_s, right_s],
        Marks::Given => {
            // Both sides are at the end of time, so the watermark is that of the third source.
            let end = (String::new(), String::new(), u64::MAX);
            batches[0].left.push(end.clone());
            batches[0].right.push(end);
            [0, 0]
        }
    };
    for crash_every in [u64::MAX, 1] {
        let bench = Bench::new();
        let queue = |of: fn(&Batch) -> &Vec<Record>| queue_of(batches.iter().map(|batch| of(batch).clone()).collect());
        let queues = [queue(|batch| &batch.left), queue(|batch| &batch.right), queue(|batch| &batch.watermark)];
        bench.tick_with_crashes(steps.len() as u64, crash_every, || {
            bench.builder().partitions(3).open(|graph| {
                let [left_s, right_s] = bounds;
                let mut left = events(graph, "left", &queues[0], Duration::from_secs(left_s));
                let right = events(graph, "right", &queues[1], Duration::from_secs(right_s));
                if matches!(marks, Marks::Given) {
                    left = left.union(events(graph, "watermark", &queues[2], Duration::ZERO));
                }
                let (results, late) = operator(left, right);
                results.sink("out", bench.collection.sink());
                late.sink("late", bench.collection.sink());
                Ok(())
            })
        });
        let outputs = [bench.outputs::<String>("out", steps.len() as u64), bench.outputs("late", steps.len() as u64)];
        let [results, late] = outputs;
        for (number, ((input, expected), (mut found, late))) in
            steps.iter().zip(results.into_iter().zip(late)).enumerate()
        {
            found.extend(late);
            found.sort();
            let mut expected: Vec<&str> = expected.split_whitespace().collect();
            expected.sort_unstable();
            assert_eq!(found, expected, "{origin}, batch {} `{input}`, crash after every {crash_every}", number + 1);
        }
    }
}
