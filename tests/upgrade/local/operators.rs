//! A use of each stateful operator. Fixtures depend on what these compute, so add a new use instead of changing one.

use std::fmt::Debug;
use std::time::Duration;

use millpond::event::{EventStream, Watermarks, Window};
use millpond::source::{RowEdit, TableChange, TableEdit};
use millpond::stream::Table;
use millpond::{BatchTime, BoxError, DStream, Result, State, Values, seconds};
use millpond_graph::{Edge, EdgeStream, PageRank};
use millpond_ml::anomaly::{HalfSpaceTrees, Loda};
use millpond_ml::drift::{Adwin, PageHinkley};
use millpond_ml::prelude::*;
use millpond_ml::sketch::{Distinct, HeavyHitters, Quantiles};
use millpond_ml::{Deploy, Deployable, GradientDescent, KMeans, Regression, SignificanceTest, join_labels};
use serde::de::DeserializeOwned;

/// A key and a number, which is also the event time in tenths of a second.
pub(crate) type Record = (String, u64);

/// The name of each use, followed by the other operators in it.
pub(crate) const USES: &[&[&str]] = &[
    &["accumulator", "source"],
    &["as_table", "named", "of_edits"],
    &["count_by_value_and_window"],
    &["count_by_window"],
    &["fold_state", "schema", "declared_type", "served"],
    &["global_state"],
    &["group_by_key_and_window"],
    &["initial_state"],
    &["map_with_state"],
    &["reduce_by_key_and_window"],
    &["reduce_by_key_and_window_incremental"],
    &["reduce_by_key_and_window_incremental_filtered"],
    &["reduce_by_window"],
    &["reduce_by_window_incremental"],
    &["state_snapshots"],
    &["timeout"],
    &["timers"],
    &["update_active_by_key"],
    &["update_active_by_key_in_chunks"],
    &["update_active_by_key_with"],
    &["update_state_by_key"],
    &["update_state_by_key_with"],
    &["window"],
    &["with_table"],
    &["event::drop_duplicates_within"],
    &["event::in_time_order", "event::event_time"],
    &["event::join_between"],
    &["event::left_join_between"],
    &["event::map_with_state"],
    &["event::session"],
    &["event::sliding", "event::fold"],
    &["event::tumbling", "event::reduce"],
    &["graph::components"],
    &["graph::components_by_window"],
    &["graph::page_rank_by_window"],
    &["graph::triangles_by_window"],
    &["ml::Adwin", "ml::detect"],
    &["ml::GradientDescent"],
    &["ml::HalfSpaceTrees"],
    &["ml::KMeans", "ml::train"],
    &["ml::Loda"],
    &["ml::PageHinkley", "ml::detect_by_key"],
    &["ml::Regression"],
    &["ml::SignificanceTest"],
    &["ml::join_labels"],
    &["ml::model"],
    &["ml::sketch_by_key_and_window", "ml::Distinct", "ml::HeavyHitters", "ml::Quantiles"],
];

const LENGTH: Duration = Duration::from_secs(5);
const SLIDE: Duration = Duration::from_secs(1);

/// Adds a use to the graph, and returns its results.
pub(crate) fn apply<'g>(name: &str, input: DStream<'g, Record>, deploy: &Deploy<Text>) -> Result<DStream<'g, String>> {
    Ok(match name.split_once("::") {
        None => by_batch(name, input),
        Some(("event", operator)) => by_event_time(operator, input),
        Some(("graph", operator)) => of_graph(operator, input),
        Some((_, operator)) => of_ml(operator, input, deploy)?,
    })
}

fn by_batch<'g>(name: &str, input: DStream<'g, Record>) -> DStream<'g, String> {
    let (sum, less) = (|a: u64, b: u64| a + b, |a: u64, b: u64| a - b);
    let total = |new: Values<'_, u64>, old: Option<u64>| Some(old.unwrap_or(0) + new.sum());
    let total_with = move |_: BatchTime, _: &String, new: Values<'_, u64>, old| total(new, old);
    let has_timers = name == "timers";
    let add = move |time: BatchTime, key: &String, value: Option<u64>, state: &mut State<'_, u64>| {
        Some((key.clone(), add(value, state, has_timers.then_some(time.as_ms() + 4000))))
    };
    let values = |input: DStream<'g, Record>| input.map(|(_, value)| value);
    match name {
        "accumulator" => {
            let records = input.graph().accumulator(name);
            text(input.inspect(move |_| records.add(1)))
        }
        "as_table" => {
            let table = input.map(Put).named(name, "rows").as_table(|row| row.0.clone());
            table.differences().map(|(_, row)| format!("{:?} {:?}", row.before, row.after))
        }
        "count_by_value_and_window" => text(input.map(|(key, _)| key).count_by_value_and_window(name, LENGTH, SLIDE)),
        "count_by_window" => text(input.count_by_window(name, LENGTH, SLIDE)),
        "fold_state" => {
            text(input.fold_state(name, 0, sum).schema(2, |old: u32| u64::from(old)).declared_type("cents").served())
        }
        "global_state" => {
            let count = input.global_state(name, "count", 0, |count, records, _| {
                let counts = records.fold(|_| 0, |count, chunk| *count += chunk.len() as u64)?;
                Ok(Some(**count + counts.iter().sum::<u64>()))
            });
            text(count.changes())
        }
        "group_by_key_and_window" => text(input.group_by_key_and_window(name, LENGTH, SLIDE)),
        "initial_state" => text(input.map_with_state(name, add).initial_state([("a".to_owned(), 100_u64)])),
        "map_with_state" => text(input.map_with_state(name, add)),
        "reduce_by_key_and_window" => text(input.reduce_by_key_and_window(name, sum, LENGTH, SLIDE)),
        "reduce_by_key_and_window_incremental" => {
            text(input.reduce_by_key_and_window_incremental(name, sum, less, LENGTH, SLIDE))
        }
        "reduce_by_key_and_window_incremental_filtered" => {
            text(input.reduce_by_key_and_window_incremental_filtered(name, sum, less, |_, sum| *sum > 0, LENGTH, SLIDE))
        }
        "reduce_by_window" => text(values(input).reduce_by_window(name, sum, LENGTH, SLIDE)),
        "reduce_by_window_incremental" => {
            text(values(input).reduce_by_window_incremental(name, sum, less, LENGTH, SLIDE))
        }
        "state_snapshots" => text(input.map_with_state(name, add).state_snapshots::<String, u64>()),
        "timeout" => text(input.map_with_state(name, add).timeout(seconds(3))),
        "timers" => text(input.map_with_state(name, add).timers()),
        "update_active_by_key" => text(input.update_active_by_key(name, total)),
        "update_active_by_key_in_chunks" => {
            text(input.update_active_by_key_in_chunks(name, move |_, all| all.apply(|_, new, old| Ok(total(new, old)))))
        }
        "update_active_by_key_with" => text(input.update_active_by_key_with(name, total_with)),
        "update_state_by_key" => text(input.update_state_by_key(name, total)),
        "update_state_by_key_with" => text(input.update_state_by_key_with(name, total_with)),
        "window" => text(input.window(name, LENGTH, SLIDE)),
        "with_table" => input.with_table(name, |_, records, table: &mut Table<String, u64>| {
            let rows = table.load(records.iter().map(|(key, _)| key))?;
            let replace = |((key, value), row)| format!("{key} {:?}", table.get_mut(row).replace(value));
            Ok(records.into_iter().zip(rows).map(replace).collect())
        }),
        other => panic!("there is no use of {other}"),
    }
}

/// Adds a record to its key's total, and returns the total, also for a timer or a timeout.
fn add(value: Option<u64>, state: &mut State<'_, u64>, timer_ms: Option<u64>) -> u64 {
    let total = state.get().unwrap_or(&0) + value.unwrap_or(0);
    if value.is_some() {
        state.update(total);
        timer_ms.into_iter().for_each(|timer_ms| state.set_timer(timer_ms));
    }
    total
}

fn by_event_time<'g>(operator: &str, input: DStream<'g, Record>) -> DStream<'g, String> {
    let name = &format!("event.{operator}");
    let timed = |part: u64| {
        let watermarks = Watermarks::bounded_out_of_orderness(seconds(2));
        input.clone().event_time(&format!("{name}.time{part}"), |record| record.1 * 100, watermarks)
    };
    let events = || timed(0);
    let side = |parity| timed(parity).filter(move |record| record.1 % 2 == parity);
    let sum = |a: u64, b: u64| a + b;
    let windows = |sums: EventStream<'g, ((String, Window), u64)>| {
        sums.into_stream().map(|((key, window), sum)| format!("{key} {}..{} {sum}", window.start_ms, window.end_ms))
    };
    match operator {
        "drop_duplicates_within" => {
            text(events().drop_duplicates_within(name, |record| record.0.clone(), LENGTH).into_stream())
        }
        "in_time_order" => text(events().in_time_order(name).into_stream()),
        "join_between" => text(side(0).join_between(name, side(1), LENGTH, LENGTH).into_stream()),
        "left_join_between" => text(side(0).left_join_between(name, side(1), LENGTH, LENGTH).into_stream()),
        "map_with_state" => {
            let totals = events()
                .map_with_state(name, |ms, key, value, state| Some((key.clone(), add(value, state, Some(ms + 4000)))));
            text(totals.into_stream())
        }
        "session" => windows(events().session(seconds(2)).reduce(name, sum)),
        "sliding" => windows(events().sliding(LENGTH, seconds(2)).fold(name, 0, sum, sum)),
        "tumbling" => windows(events().tumbling(LENGTH).reduce(name, sum)),
        other => panic!("there is no use of event::{other}"),
    }
}

fn of_graph<'g>(name: &str, input: DStream<'g, Record>) -> DStream<'g, String> {
    // Growing components need new vertices, and triangles need the same ones again.
    let vertices = if name == "components" { 40 } else { 6 };
    let edges = input.map(move |(key, value)| Edge(u64::from(key.as_bytes()[0] - b'a'), value % vertices));
    match name {
        "components" => edges.components(name, 100).map(|merge| format!("{} {}", merge.absorbed, merge.size)),
        "components_by_window" => {
            edges.components_by_window(name, LENGTH, SLIDE).map(|found| format!("{} {}", found.name(), found.size()))
        }
        "page_rank_by_window" => {
            let ranks = edges.page_rank_by_window(name, PageRank::new(), LENGTH, SLIDE);
            ranks.map(|(vertex, rank)| format!("{vertex} {rank}"))
        }
        "triangles_by_window" => text(edges.triangles_by_window(name, LENGTH, SLIDE)),
        other => panic!("there is no use of graph::{other}"),
    }
}

fn point(record: &Record) -> [f64; 2] {
    [(record.1 % 7) as f64, (record.1 % 3) as f64]
}

pub(crate) fn labeled(record: Record) -> Labeled<[f64; 2]> {
    Labeled { features: point(&record), label: record.1 as f64 }
}

pub(crate) fn weights(model: millpond_ml::LinearModel) -> String {
    format!("{:?} {}", model.weights(), model.intercept())
}

fn of_ml<'g>(name: &str, input: DStream<'g, Record>, deploy: &Deploy<Text>) -> Result<DStream<'g, String>> {
    Ok(match name {
        "Adwin" => {
            // The level rises with the fifth batch, and more history reveals that sooner.
            let many = input.flat_map(|record| vec![record; 4]);
            text(many.detect(name, Adwin::new().clock(1), |record| f64::from(record.1 > 40)).results())
        }
        "GradientDescent" => {
            let learner = GradientDescent::linear(2).step_size(0.01).iterations(2);
            input.map(labeled).train(name, learner)?.changes().map(weights)
        }
        "HalfSpaceTrees" => {
            let trees = HalfSpaceTrees::new([0.0..=7.0, 0.0..=3.0]).trees(2).height(3).window(8);
            text(input.detect(name, trees, point).results())
        }
        "KMeans" => {
            let learner = KMeans::new(2, 2).centers(vec![vec![1.0; 2], vec![4.0; 2]], vec![1.0; 2]);
            let clusters = input.map(labeled).train(name, learner)?.changes();
            clusters.map(|clusters| format!("{:?} {:?}", clusters.centers(), clusters.weights()))
        }
        "Loda" => text(input.detect(name, Loda::new(2).projections(2).bins(4), point).results()),
        "PageHinkley" => {
            let detector = PageHinkley::new().min_records(3).threshold(35.0);
            text(input.detect_by_key(name, detector, |value| *value as f64).results())
        }
        "Regression" => {
            let learner = crate::api::unless_edition!(Regression::linear(2), keep_outliers);
            input.map(labeled).train(name, learner)?.changes().map(weights)
        }
        "SignificanceTest" => {
            let groups = input.map(|(_, value)| (value % 2 == 0, value as f64));
            let tests = groups.train(name, SignificanceTest::new().window_batches(5))?.changes();
            tests.map(|groups| format!("{:?}", groups.welch().map(|result| result.statistic)))
        }
        "join_labels" => {
            let side = |parity| input.clone().filter(move |record| record.1 % 2 == parity);
            text(join_labels(name, side(0), side(1), seconds(3)))
        }
        "model" => {
            let model = deploy.model(&input.graph())?;
            input.with_model(&model, |model, _| model.0.clone())
        }
        "sketch_by_key_and_window" => {
            let empty = (Distinct::new(), HeavyHitters::new(), Quantiles::new());
            let sketches = input.sketch_by_key_and_window(name, LENGTH, SLIDE, empty, |sketches, value| {
                sketches.0.add(&value);
                sketches.1.add((value % 2).to_string());
                sketches.2.add(value as f64);
            });
            sketches.map(|(key, (distinct, frequent, quantiles))| {
                let top: Vec<_> = frequent.top(2).into_iter().map(|found| (found.item, found.at_least)).collect();
                format!("{key} {} {top:?} {:?}", distinct.estimate(), quantiles.quantile(0.5))
            })
        }
        other => panic!("there is no use of ml::{other}"),
    })
}

fn text<T: Debug + Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, String> {
    stream.map(|record| format!("{record:?}"))
}

/// A change that inserts or replaces a row.
struct Put(Record);

impl TableChange for Put {
    type Row = Record;

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, Record>>, BoxError> {
        let key = serde_json::from_value(self.0.0.as_str().into())?;
        Ok(Some(TableEdit::Row { key, generation: 1, edit: RowEdit::Put(self.0) }))
    }
}

/// A deployed model that is the text of its file.
pub(crate) struct Text(String);

impl Deployable for Text {
    fn parse(file: &[u8]) -> Result<Self> {
        Ok(Text(String::from_utf8_lossy(file).into_owned()))
    }
}
