//! Operators that depend on the bounds of batches, after a shuffle or a gather.

use millpond::event::Watermarks;
use millpond_connector::cluster::Task;
use millpond_engine::testing::TestHooks;
use rust_decimal::Decimal;

use super::*;

const UNLIMITED: u64 = 1_000_000;

#[test]
fn a_join_after_two_shuffles_finds_every_partner_under_a_rate_limit_and_through_takeovers() {
    let ways: [for<'g> fn(Pairs<'g>, &str) -> Pairs<'g>; 2] = [|p, name| p.shuffle(name), |p, name| p.gather(name)];
    for send in ways {
        let mut app = Application::new(2, 20, move |ids, _| {
            let (left, right) = (send(ids.clone(), "left"), send(ids.flat_map_values(|_| 0..3), "right"));
            left.cogroup(right).map(|(_, (left, right))| (left.len() as u64, right.len() as u64))
        });
        app.write((0..200).map(|id| (id, 0)));
        for count in [40, 120, 200] {
            app.start(0..2);
            app.await_output("out", count);
        }
        assert_eq!(app.output("out"), [(1, 3); 200]);
    }
}

#[test]
fn a_join_of_branches_that_arrive_in_different_batches_is_refused_with_a_line_that_mends_it() {
    fn joined<'g>(left: Pairs<'g>, right: Pairs<'g>) -> Pairs<'g> {
        left.left_outer_join(right).map(|(_, (_, right))| (1, right.unwrap_or(0)))
    }
    let refusal = |app: Application| app.open(0, &TempDir::new().unwrap()).expect_err("it is refused").to_string();
    let error = refusal(Application::new(2, 9, |p, _| joined(p.clone().shuffle("a"), p.shuffle("b").shuffle("c"))));
    assert!(error.contains(".gather(\"all\") after `in`"), "{error}");
    let program = |is_mended| {
        Application::new(2, 9, move |pairs, _| {
            let once = pairs.shuffle("a");
            let twice = once.clone().shuffle("b");
            joined(if is_mended { once.shuffle("again") } else { once }, twice)
        })
    };
    let error = refusal(program(false));
    assert!(error.contains(".shuffle(\"again\") after `a."), "{error}");
    let mut app = program(true);
    app.write((0..50).map(|id| (id, 7)));
    app.start(0..2);
    assert_eq!(app.await_output("out", 50), [(1, 7); 50]);
}

/// Puts out the time and the sum of each batch of `results`, and the results themselves in the sink `parts`.
fn summed<'g>(results: Pairs<'g>, out: &Collection, way: fn(Pairs<'_>) -> Pairs<'_>) -> Pairs<'g> {
    results.clone().sink_records("parts", out.sink(), |pair, time, out| {
        serde_json::to_vec(&(time.as_ms(), pair.1)).map(|text| out.push(None, Some(&text)))
    });
    way(results).gather("all").transform(|all, time| all.map(move |pair| (time.as_ms(), pair.1)).reduce_by_key(add))
}

/// Lets the tasks start at different times, and one of them be away for some slides. Returns the times of the results.
fn assert_whole_batches(mut app: Application) -> Vec<u64> {
    app.write((0..60).map(|number| (number % 12, 1)));
    app.start(0..1);
    app.tick(1);
    app.start(1..3);
    app.await_output("out", 1);
    app.lose(1);
    app.write((0..60).map(|number| (number % 12, 1)));
    app.tick(9);
    app.start(0..2);
    app.await_output("read", 120);
    let mut sums = BTreeMap::new();
    app.output("parts").into_iter().for_each(|(time, value)| *sums.entry(time).or_default() += value);
    let sums = Vec::from_iter(sums);
    assert_eq!(app.await_output("out", sums.len())[..sums.len()], sums);
    sums.into_iter().map(|(time, _)| time).collect()
}

#[test]
fn windows_slide_together_and_each_slide_is_gathered_whole_and_alone() {
    let regrouped: fn(Pairs<'_>) -> Pairs<'_> = |p| p.map(|(key, n)| (key % 5, n)).shuffle("again").reduce_by_key(add);
    for (slide, way) in [(4, regrouped), (4, |pairs| pairs), (1, |pairs| pairs)] {
        let times = assert_whole_batches(Application::new(3, 30, move |pairs, out| {
            summed(pairs.shuffle("keys").reduce_by_key_and_window("counts", add, minutes(1), seconds(slide)), out, way)
        }));
        assert!(times.iter().all(|time| time % (slide * 1000) == 0), "{times:?}");
    }
}

#[test]
fn each_batch_of_states_is_gathered_whole_and_alone() {
    assert_whole_batches(Application::new(3, 30, |pairs, out| {
        let count = |new: millpond::Values<'_, u64>, old: Option<u64>| Some(new.fold(old.unwrap_or(0), add));
        summed(pairs.shuffle("keys").update_state_by_key("counts", count), out, |pairs| pairs)
    }));
}

#[test]
fn a_missing_task_holds_back_only_what_is_computed_over_all_tasks() {
    let mut app = Application::new(2, UNLIMITED, |pairs, out| {
        let windows = |name: &str| pairs.clone().shuffle(&format!("{name}-keys")).window(name, seconds(2), seconds(2));
        windows("listed").gather("list").sink("rows", out.sink());
        summed(windows("summed"), out, |pairs| pairs)
    });
    app.write((0..100).map(|key| (key, 1)));
    app.start(0..1);
    app.await_output("rows", 1);
    app.tick(4);
    assert_eq!(app.output("parts"), [], "a window with only the keys of task 0");
    app.start(1..2);
    app.tick(4);
    assert_eq!(app.output("parts"), [], "task 1 gets time to fetch its share of that window");
    app.tick_until("all records", || app.output("out").iter().map(|sum| sum.1).sum::<u64>() == 100);
}

#[test]
fn all_tasks_put_the_records_of_a_batch_into_the_same_window() {
    // The task of key 7 needs two batches to read its records, and the other task one.
    let mut app = Application::new(2, 40, |pairs, out| {
        let many = |(key, one)| (0..if key == 7 { 60 } else { 1 }).map(move |_| (key, one));
        let pairs = pairs.flat_map(move |_| (0..10).map(|key| (key, 1)).flat_map(many)).shuffle("keys");
        summed(pairs.window("slides", seconds(1), seconds(1)), out, |pairs| pairs)
    });
    app.start(0..2);
    app.tick(2);
    app.write([(0, 0)]);
    app.tick_until("all records", || app.output("out").iter().map(|sum| sum.1).sum::<u64>() == 69);
    // The clock can run ahead of a fetch.
    assert!(app.output("out").len() == 1 || app.has_lagged(), "{:?}", app.output("out"));
}

impl Application {
    fn has_lagged(&self) -> bool {
        self.running.values().any(|(running, _)| running.prometheus().contains("lagging_shuffle"))
    }
}

#[test]
fn records_that_come_too_late_for_the_window_of_the_other_tasks_are_counted() {
    for (rate, is_gathered) in [(UNLIMITED, false), (20, false), (20, true)] {
        let mut app = Application::new(2, rate, move |pairs, out| {
            let pairs = pairs.flat_map_values(|one| [one; 200]);
            let pairs = if is_gathered { pairs.gather("keys") } else { pairs.shuffle("keys") };
            summed(pairs.reduce_by_key_and_window("counts", add, seconds(4), seconds(4)), out, |pairs| pairs)
        });
        app.start(0..2);
        app.write([(7, 1)]);
        app.tick_until("all records", || app.output("out").iter().any(|sum| sum.1 == 200));
        assert_eq!(app.has_lagged(), rate == 20 && !is_gathered);
    }
}

#[test]
fn equal_keys_meet_in_one_task_and_arrive_as_they_were_written() {
    fn price((euros, scale): Pair) -> (Decimal, u64) {
        (Decimal::new((euros * 10_u64.pow(scale as u32)) as i64, scale as u32), euros)
    }
    type Shuffle = fn(Pairs<'_>) -> DStream<'_, (Decimal, u64)>;
    let ways: [Shuffle; 2] = [
        |pairs| pairs.map(price).shuffle("prices"),
        |pairs| pairs.event_time("time", |_| 0, Watermarks::ascending()).map(price).shuffle("prices").into_stream(),
    ];
    for shuffled in ways {
        let mut app = Application::new(2, UNLIMITED, move |pairs, _| {
            shuffled(pairs).map(|(price, euros)| (euros, price.scale().into()))
        });
        let spellings = Vec::from_iter((1..=20).flat_map(|euros| [0, 1, 2].map(|scale| (euros, scale))));
        app.start(0..2);
        app.write(spellings.clone());
        assert_eq!(app.await_output("out", 60), spellings);
        let of_first = app.out.committed("out/0").into_iter().flat_map(|batch| batch.records);
        let of_first =
            Vec::from_iter(of_first.map(|record| serde_json::from_slice::<Pair>(&record.value.unwrap()).unwrap().0));
        assert!(of_first.iter().all(|euros| of_first.iter().filter(|other| *other == euros).count() == 3));
    }
}

#[test]
fn a_task_continues_after_a_kill_on_a_machine_that_computes_other_results() {
    let on = |cpu: u64| -> Arc<Program> {
        Arc::new(move |pairs, _| pairs.fold_state("sums", 0, move |sum, value| sum + value * cpu))
    };
    let mut app = Application::new(1, UNLIMITED, |pairs, _| pairs);
    app.settings = |builder| {
        let hooks = TestHooks { unsaved_limit: Some(Duration::MAX), ..TestHooks::default() };
        builder.checkpoint_interval(minutes(60)).test_hooks(hooks)
    };
    for (cpu, results) in [(1, 1), (10, 2)] {
        app.program = on(cpu);
        app.start(0..1);
        app.write([(1, 1)]);
        app.await_output("out", results);
    }
    assert_eq!(app.output("out"), [(1, 1), (1, 11)]);
}

#[test]
fn what_the_tasks_have_combined_is_merged_after_the_shuffle() {
    let sums: [fn(Pairs<'_>) -> Pairs<'_>; 4] = [
        |pairs| pairs.reduce_by_key(add).clone().shuffle("keys"),
        |pairs| pairs.reduce_by_key(add).inspect(|_| ()).repartition(3).coalesce(2).shuffle("keys"),
        |pairs| pairs.combine_by_key(|_| 1, |count, _| count + 1, add).shuffle("keys"),
        |pairs| pairs.group_by_key().shuffle("keys").map_values(|ones| ones.len() as u64),
    ];
    let last = Task { application: "same".into(), number: 2, count: 3 };
    let partitions = (0..PARTITIONS).map(|number| format!("in-{number}")).filter(|name| !last.has_name(name));
    let partitions = Vec::from_iter(partitions);
    for sum in sums {
        let mut app = Application::new(3, UNLIMITED, move |pairs, _| sum(pairs).fold_state("peak", 0, u64::max));
        partitions.iter().for_each(|name| (0..20).for_each(|key| app.input.add(name, (key, 1))));
        app.start(0..2);
        app.await_output("read", 20 * partitions.len());
        // The last task finds the sums of both others at once.
        app.start(2..3);
        let peak = || app.out.committed("out/2").into_iter().flat_map(|batch| batch.records).next();
        app.tick_until("a peak", || peak().is_some());
        let (_, peak): Pair = serde_json::from_slice(&peak().unwrap().value.unwrap()).unwrap();
        assert_eq!(peak, partitions.len() as u64);
    }
}
