//! The doubts of operators.

use std::sync::Arc;

use millpond::Result;
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{NextTime, Plan, PlanRequest, QueueSource, Replay, Source, SourcePartition, SourceStart};
use millpond_testkit::TestPond;

use crate::harness::{Way, three_ways};
use crate::support::{App, LIMIT, Outcome, ZERO_MS, batches};

#[test]
fn stray_addition() {
    for is_in_description in [true, false] {
        let pipeline = move |graph: &Graph<'_>, out: FileSink| {
            let seen = graph.accumulator("seen");
            if is_in_description {
                seen.add(5);
            }
            let add_aside = move |_: &u64| {
                if !is_in_description {
                    std::thread::scope(|scope| _ = scope.spawn(|| seen.add(5)));
                }
            };
            graph.source("in", batches(&[&[1_u64]])).inspect(add_aside).sink("out", out);
        };
        assert_eq!(three_ways(Doubt::STRAY_ADDITION, "seen", 1, |way| App::new().run(way, 1, pipeline)).0, "1\n");
    }
}

fn table_of(rows: DStream<'_, u64>) -> millpond::MaterializedTable<'_, u64, ()> {
    rows.map(|key| (key, Some(()))).to_table("known")
}

fn joined<'g>(records: DStream<'g, u64>, rows: DStream<'g, u64>) -> DStream<'g, u64> {
    records.map(|key| (key, ())).left_join_table(&table_of(rows)).map(|(key, _)| key)
}

/// Counts the records of each second.
fn per_second(times: DStream<'_, u64>, watermarks: Watermarks) -> DStream<'_, u64> {
    let ones = times.event_time("time", |time| *time, watermarks).map(|_| (0_u8, 1_u64));
    ones.tumbling(seconds(1)).reduce("counts", |a, b| a + b).into_stream().map(|(_, count)| count)
}

#[test]
fn unmatched_records() {
    let (output, _) = three_ways(Doubt::UNMATCHED_RECORDS, "known", 2, |way| {
        App::new().run(way, 3, |graph, out| {
            let rows = graph.source("rows", batches(&[&[2]]));
            let records = graph.source("in", batches(&[&[], &[1, 2, 3]])).map(|key| (key, ()));
            records.join_table(&table_of(rows)).map(|(key, _)| key).sink("out", out);
        })
    });
    assert_eq!(output, "2\n");
}

#[test]
fn incomplete_table() {
    three_ways(Doubt::INCOMPLETE_TABLE, "known", 1, |way| {
        let app = App::new();
        let running = app.start(way, |graph, out| graph.source("rows", batches(&[&[2_u64]])).sink("out", out))?;
        app.tick(&running, 1).and(running.stop_gracefully())?;
        app.run(way, 1, |graph, out| {
            joined(graph.source("in", batches(&[])), graph.source("rows", batches(&[&[2]]))).sink("out", out);
        })
    });
}

/// Has timestamps, is never loaded, and ignores the limits of a plan.
struct Stubborn(QueueSource<u64>);

impl Source for Stubborn {
    type Item = u64;

    fn kind(&self) -> &'static str {
        "stubborn"
    }
    fn identity(&self) -> String {
        String::new()
    }
    fn replay(&self) -> Replay {
        self.0.replay()
    }
    fn start(&mut self, start: SourceStart) -> Result<()> {
        self.0.start(start)
    }
    fn plan(&mut self, request: &PlanRequest) -> Result<Plan> {
        self.0.plan(&PlanRequest { time: request.time, interval: request.interval, ..PlanRequest::default() })
    }
    fn read(&mut self, plan: &Plan) -> Result<Vec<Arc<dyn SourcePartition<u64>>>> {
        self.0.read(plan)
    }
    fn release(&mut self, _: BatchTime) {}
    fn is_loaded(&mut self) -> bool {
        false
    }
    fn next_time(&self) -> Option<NextTime> {
        Some(NextTime { earliest_ms: ZERO_MS, is_awaited: false })
    }
}

fn stubborn_join(graph: &Graph<'_>) -> Result<()> {
    let [records, rows] = ["in", "rows"].map(|name| graph.source(name, Stubborn(batches(&[&[1, 2]]))));
    joined(records, rows).print();
    Ok(())
}

#[test]
fn aligned_table() {
    three_ways(Doubt::ALIGNED_TABLE, "known", 1, |way| {
        let app = App::new();
        app.finish(&app.builder(way).align_sources(seconds(1)).open(stubborn_join)?.start()?, 2)
    });
}

#[test]
fn unheld_source() {
    three_ways(Doubt::UNHELD_SOURCE, "in", 2, |way| {
        let app = App::new();
        app.finish(&app.builder(way).open(stubborn_join)?.start()?, 2)
    });
}

#[test]
fn missing_tombstone() {
    let pipeline = |graph: &Graph<'_>| {
        let pairs = graph.source("in", FileSource::directory("in").json::<u64>()).map(|amount| (7_u64, amount));
        let newest = |values: Values<'_, u64>, _| values.last().filter(|amount| *amount > 0);
        // The pond replaces these sinks.
        let topic = || KafkaSink::to("127.0.0.1:1", "debts").keyed_json();
        pairs.clone().update_active_by_key("debts", newest).sink("out", topic());
        pairs.update_active_by_key_with_removals("whole", newest).sink("whole-out", topic());
        Ok(())
    };
    three_ways(Doubt::MISSING_TOMBSTONE, "debts", 1, |way| {
        let mut pond = TestPond::with(pipeline, move |builder| way.apply(builder));
        pond.input("in", [["1"], ["0"]]).crash_after_each_batch().tick().try_tick()?;
        Ok((pond.tick().doubts(), pond.output_bytes("out")))
    });
}

#[test]
fn filtered_results() {
    let run = |way, filters_results| {
        App::new().run(way, 2, |graph, out| {
            let amounts = graph.source("in", batches(&[&[(0_u8, 5_i64)], &[(0, -5)]])).filter(|(_, cents)| *cents != 0);
            let sums = amounts.fold_state("sums", 0, |sum, cents| sum + cents);
            let positive = match filters_results {
                true => sums.filter(|(_, sum)| *sum > 0).into_table("positive"),
                false => sums.into_table("all").filter("positive", |_, sum| *sum > 0),
            };
            positive.updates().map(|(_, sum)| format!("{sum:?}")).sink("out", out);
        })
    };
    assert_eq!(three_ways(Doubt::FILTERED_RESULTS, "positive", 1, |way| run(way, true)).0, "Some(5)\n");
    assert_eq!(run(Way::With, false).unwrap(), (Vec::new(), "Some(5)\nNone\n".into()));
}

#[test]
fn a_filter_map_leaves_results_out_too() {
    three_ways(Doubt::FILTERED_RESULTS, "positive", 1, |way| {
        App::new().run(way, 1, |graph, out| {
            let sums = graph.source("in", batches(&[&[(0_u8, 5_i64)]])).fold_state("sums", 0, |sum, cents| sum + cents);
            let positive = sums.filter_map(|(key, sum)| Some((key, u64::try_from(sum).ok()?))).into_table("positive");
            positive.updates().map(|(_, sum)| format!("{sum:?}")).sink("out", out);
        })
    });
}

#[test]
fn a_table_of_revised_windows_has_every_result() {
    let outcome = App::new().run(Way::Allowed(Doubt::LATE_RECORDS, "sums"), 1, |graph, out| {
        let sales = graph.source("in", batches(&[&[(0_u8, 5_u64)]]));
        let timed = sales.event_time("time", |_| ZERO_MS, Watermarks::ascending());
        let sums = timed.tumbling(minutes(1)).allowed_lateness(minutes(1)).reduce("sums", |a, b| a + b);
        sums.into_table("minutes").updates().map(|(_, sum)| format!("{sum:?}")).sink("out", out);
    });
    assert_eq!(outcome.unwrap().0, Vec::new());
}

#[test]
fn departed_keys() {
    let run = |way, has_inverse| {
        App::new().run(way, 3, |graph, out| {
            let (sales, add) = (graph.source("in", batches(&[&[(0_u8, 5_u64)]])), |a, b| a + b);
            let sums = match has_inverse {
                false => sales.reduce_by_key_and_window("window", add, seconds(2), seconds(1)).into_table("recent"),
                true => sales
                    .reduce_by_key_and_window_incremental("window", add, |a, b| a - b, seconds(2), seconds(1))
                    .into_table("all")
                    .filter("recent", |_, sum| *sum > 0),
            };
            sums.updates().map(|(_, sum)| format!("{sum:?}")).sink("out", out);
        })
    };
    assert_eq!(three_ways(Doubt::DEPARTED_KEYS, "recent", 1, |way| run(way, false)).0, "Some(5)\n");
    assert_eq!(run(Way::With, true).unwrap(), (Vec::new(), "Some(5)\nNone\n".into()));
}

#[test]
fn the_results_of_overlapping_windows_count_a_record_several_times() {
    let run = |way, length| {
        App::new().run(way, 3, |graph, out| {
            let sales = graph.source("in", batches(&[&[(0_u8, 5_u64)]]));
            let sums = sales.reduce_by_key_and_window("window", |a, b| a + b, seconds(length), seconds(1));
            sums.fold_state("total", 0, |total, sum| total + sum).map(|(_, total)| total).sink("out", out);
        })
    };
    assert_eq!(three_ways(Doubt::OVERLAPPING_WINDOWS, "total", 1, |way| run(way, 2)).0, "5\n10\n");
    assert_eq!(run(Way::With, 1).unwrap(), (Vec::new(), "5\n".into()));
}

#[test]
fn late_records() {
    let (output, _) = three_ways(Doubt::LATE_RECORDS, "counts", 2, |way| {
        App::new().run(way, 2, |graph, out| {
            let times = graph.source("in", batches(&[&[ZERO_MS, ZERO_MS + 2000], &[ZERO_MS, ZERO_MS]]));
            per_second(times, Watermarks::ascending().stand_still()).sink("out", out);
        })
    });
    assert_eq!(output, "1\n");
}

#[test]
fn late_records_that_no_output_reads_are_dropped_all_the_same() {
    three_ways(Doubt::LATE_RECORDS, "first", 1, |way| {
        App::new().run(way, 2, |graph, out| {
            let times = graph.source("in", batches(&[&[ZERO_MS + 5000], &[ZERO_MS]]));
            let times = times.event_time("time", |time| *time, Watermarks::ascending().stand_still());
            let (punctual, late) = times.drop_duplicates_within("first", |time| *time, seconds(1)).split_late();
            drop(late.map(|late: millpond::event::Late<(u64, u64)>| late.time_ms));
            punctual.into_stream().sink("out", out);
        })
    });
}

#[test]
fn only_the_first_operator_over_event_time_needs_a_place_for_late_records() {
    let outcome = App::new().run(Way::With, 1, |graph, out| {
        let times = graph.source("in", batches(&[&[ZERO_MS, ZERO_MS]])).event_time(
            "time",
            |time| *time,
            Watermarks::ascending(),
        );
        let id: fn(&u64) -> u64 = |time| *time;
        let (punctual, late) = times.drop_duplicates_within("first", id, seconds(1)).split_late::<(u64, u64)>();
        late.count().print();
        punctual.drop_duplicates_within("second", id, seconds(1)).into_stream().sink("out", out);
    });
    assert_eq!(outcome.unwrap().0, []);
}

/// Counts one batch of times, and then waits. Dead letters are the count 0.
pub(crate) fn counted(app: &App, way: Way, batches: usize, times: &[u64]) -> Outcome {
    if !app.path("in/times").exists() {
        app.write("times", &String::from_iter(times.iter().map(|time| format!("{time}\n"))));
    }
    let context = app.builder(way).allow(Doubt::LATE_RECORDS, "counts").open(|graph| {
        let times = graph.source("in", FileSource::directory(app.path("in")).existing_files(true).json());
        let counts = per_second(times, Watermarks::ascending().idle_after(seconds(1)));
        counts.union(graph.dead_letters(10).map(|_| 0)).sink("out", FileSink::text(app.path("out")));
        Ok(())
    });
    app.finish(&context?.start()?, batches)
}

#[test]
fn paced_watermark() {
    let outputs = three_ways(Doubt::PACED_WATERMARK, "time", 1, |way| counted(&App::new(), way, 6, &[ZERO_MS]));
    assert_eq!(outputs, ("1\n".into(), Some(String::new())));
}

#[test]
fn time_unit() {
    let (now, long_ago) = (ZERO_MS / 1000, ZERO_MS / 1000 - 15 * 365 * 86_400);
    for times in [[now, now], [ZERO_MS * 1000; 2], [0, now], [long_ago; 2]] {
        three_ways(Doubt::TIME_UNIT, "time", 2, |way| counted(&App::new(), way, 1, &times));
    }
}

#[test]
fn wrong_clock() {
    three_ways(Doubt::WRONG_CLOCK, "time", 1, |way| counted(&App::new(), way, 1, &[ZERO_MS * 1000, ZERO_MS]));
}

#[test]
fn stray_answer() {
    let (answer, _) = three_ways(Doubt::STRAY_ANSWER, "in.answers", 2, |way| {
        let (app, (asker, source)) = (App::new(), millpond::source::requests::<u64, u64>(minutes(1)));
        let builder = way.apply(StreamingContext::builder("app")).directory(app.path("pond"));
        let context = builder.batch_interval(milliseconds(10)).open(|graph| {
            let answers =
                graph.source("in", source).flat_map(|(id, _)| [(id.clone(), 1), (id, 2), ("other".into(), 3)]);
            answers.answer("in", &asker);
            Ok(())
        });
        let running = context?.start()?;
        let answer = asker.ask("a", 0, LIMIT).wait();
        running.stop().and(running.await_termination())?;
        Ok((running.doubts(), answer?))
    });
    assert_eq!(answer, 1);
}
