//! `map_with_collection` and the operators on it.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;

use millpond::collections::{CollectionSize, List, Map, SortedMap};
use millpond::event::Watermarks;
use millpond::inspect::{read_state, savepoint};
use millpond::prelude::*;
use rust_decimal::Decimal;
use serde_json::{Value, json};

use super::{PLENTY, TINY, random};
use crate::support::*;

/// What to do, in thousandths, an entry's key or position, and a value.
type Step = (u64, u64, u64);
/// Key, value and expiry of each entry.
type Model = Vec<(u64, u64, u64)>;

fn expiry(time_ms: u64, value: u64) -> u64 {
    time_ms + value % 6000
}

macro_rules! on_map {
    ($map:ident, $time:ident, $step:ident, $scan:expr) => {{
        let (what, key, value) = $step;
        let found = match what {
            0..500 => $map.insert(key, value),
            500..750 => $map.insert_until(key, value, expiry($time.as_ms(), value)),
            750..850 => $map.remove(&key),
            850..920 => $map.get_mut(&key).map(|old| std::mem::replace(old, value)),
            920..998 => $map.get(&key).copied(),
            998..1000 => Some(random(Vec::from_iter($scan.rev().map(|(_, value)| value)))),
            _ => {
                $map.clear();
                None
            }
        };
        [(value, found, $map.len())]
    }};
}

fn on_list(time: BatchTime, _: &u8, (what, at, value): Step, list: &mut List<u64>) -> [(u64, Option<u64>, usize); 1] {
    let (at, mut found) = (at as usize / 4, None);
    match what {
        0..500 => list.insert(at, value),
        500..750 => list.push_until(value, expiry(time.as_ms(), value)),
        750..850 => found = list.remove(at),
        850..920 => found = list.get_mut(at).map(|old| std::mem::replace(old, value)),
        920..998 => found = list.get(at).copied(),
        998..1000 => found = Some(random(Vec::from_iter(list.range(at..).rev()))),
        _ => list.clear(),
    }
    [(value, found, list.len())]
}

fn on_model(kind: &str, model: &mut Model, time_ms: u64, (what, key, value): Step) -> Option<u64> {
    let place = match kind {
        "sorted" => model.binary_search_by_key(&key, |entry| entry.0),
        "map" => model.iter().position(|entry| entry.0 == key).ok_or(model.len()),
        _ if key as usize / 4 >= model.len() || (500..750).contains(&what) => Err(model.len()),
        _ if what < 500 => Err(key as usize / 4),
        _ => Ok(key as usize / 4),
    };
    let (entry, old) =
        ((key, value, if what < 500 { u64::MAX } else { expiry(time_ms, value) }), place.ok().map(|at| model[at].1));
    match (what, place) {
        (0..750, Ok(at)) => model[at] = entry,
        (0..750, Err(at)) => model.insert(at, entry),
        (750..850, Ok(at)) => _ = model.remove(at),
        (850..920, Ok(at)) => model[at].1 = value,
        (998..1000, Ok(at) | Err(at)) => {
            return Some(random(Vec::from_iter(
                model[if kind == "map" { 0 } else { at }..].iter().rev().map(|entry| entry.1),
            )));
        }
        (1000.., _) => {
            model.clear();
            return None;
        }
        _ => {}
    }
    old
}

#[test]
fn random_changes_give_what_a_vector_gives_through_failed_tasks_and_restarts() {
    const KINDS: [&str; 3] = ["map", "sorted", "list"];
    let seed = millpond_test_support::seed();
    let step = |n: u64| match n {
        5500 => (0, (1000, 0, n)),
        _ => (
            u8::from(n.is_multiple_of(10)) * (n % 7) as u8,
            (random((seed, n)) % 1000, random((n, seed)) % 6000, n * 37),
        ),
    };
    let batches: Vec<Vec<(u8, Step)>> =
        (0..10).map(|batch| (batch * 650..(batch + 1) * 650).map(step).collect()).collect();
    let expected = KINDS.map(|kind| {
        let mut models = BTreeMap::<u8, Model>::new();
        sorted(Vec::from_iter((1000..).step_by(1000).zip(&batches).map(|(time_ms, batch)| {
            models.values_mut().for_each(|model| model.retain(|entry| entry.2 > time_ms));
            let result = |(key, step): &(u8, Step)| {
                let model = models.entry(*key).or_default();
                (step.2, on_model(kind, model, time_ms, *step), model.len())
            };
            batch.iter().map(result).collect()
        })))
    });
    assert!(expected[1][7].iter().any(|result| result.2 > 32 * 32), "a tree has three levels");
    for memory in [TINY, PLENTY] {
        let (bench, queue) = (Bench::new(), queue_of(batches.clone()));
        bench.tick_with_crashes(10, 4, || {
            bench.builder().partitions(2).memory(memory).checkpoint_interval(seconds(3)).open(|graph| {
                let steps = graph.source("in", source(&queue));
                let results = [
                    steps.clone().map_with_collection("map", |time, _, step, map: &mut Map<u64, u64>| {
                        on_map!(map, time, step, map.iter())
                    }),
                    steps.clone().map_with_collection("sorted", |time, _, step, map: &mut SortedMap<u64, u64>| {
                        on_map!(map, time, step, map.range(step.1..))
                    }),
                    steps.map_with_collection("list", on_list),
                ];
                for (kind, results) in KINDS.into_iter().zip(results) {
                    let failed = Mutex::new(HashSet::new());
                    let once = move |result: (u64, _, _)| {
                        let fails =
                            [3001 * 37, 5801 * 37].contains(&result.0) && failed.lock().unwrap().insert(result.0);
                        if fails { Err("once") } else { Ok(result) }
                    };
                    results.try_map(once).sink(&format!("{kind}-out"), bench.collection.sink());
                }
                Ok(())
            })
        });
        for (kind, expected) in KINDS.into_iter().zip(&expected) {
            assert!(
                sorted(bench.outputs::<(u64, Option<u64>, usize)>(&format!("{kind}-out"), 10)) == *expected,
                "{kind} in {memory} bytes"
            );
        }
    }
}

#[test]
fn entries_are_read_from_outside_and_migrated_after_a_savepoint() {
    let (bench, queue) = (Bench::new(), queue_of(vec![Vec::from_iter(0..200_u32)]));
    let context = bench.builder().show_keys().console("127.0.0.1:0").open(|graph| {
        let prices = graph.source("in", source(&queue)).map(|n| ("tea".to_owned(), n));
        // 7 and 7.0 are one key.
        let add = |_, _: &String, n: u32, sold: &mut Map<Decimal, u32>| {
            *sold.get_or_default(Decimal::new(i64::from(n / 2 * (1 + n % 2 * 9)), n % 2)) += 1;
            None::<()>
        };
        prices.clone().map_with_collection("sold", add).discard();
        prices.count_window("last", 500, 1).hidden().discard();
        Ok(())
    });
    let running = context.unwrap().start().unwrap();
    bench.tick(&running);
    let sold = running.state::<String, CollectionSize>("sold").unwrap();
    assert_eq!(sold.get("tea").unwrap().map(|size| size.entries), Some(100));
    for _change_is_undone in 0..2 {
        assert_eq!(
            sold.read("tea", |sold: &mut Map<Decimal, u32>| sold.remove(&7.into() as &Decimal)).unwrap(),
            Some(2)
        );
    }
    assert!(sold.read("tea", List::<u32>::len).unwrap_err().to_string().contains("Map<"));
    let panicked = sold.read("tea", |sold: &mut Map<Decimal, u32>| sold.nth(100).expect("a further entry"));
    assert!(panicked.unwrap_err().to_string().contains("a further entry"));
    let status = crate::observe::console::status_when(running.console_address().unwrap(), "keys", |status| {
        status["notable_keys"] != json!([])
    });
    let notable = status["notable_keys"].as_array().unwrap();
    assert!(
        notable.contains(&json!({"operator": "sold", "key": "\"tea\"", "amount": 100, "unit": "entries"})),
        "{notable:?}"
    );
    assert!(notable.iter().any(|key| key["unit"] == "records") && notable.iter().all(|key| key["operator"] == "sold"));
    running.stop_gracefully().unwrap();

    let (saved, mut shown) = (bench.directory.path().join("saved"), Vec::new());
    savepoint(&bench.directory.path().join("pond"), &saved).unwrap();
    let state = read_state(&saved).unwrap();
    state
        .get("sold/entries", "tea", |entry| {
            shown.push(json!(entry));
            Ok(())
        })
        .unwrap();
    assert!(shown.len() == 100 && shown.contains(&json!({"key": "tea", "entry": "7", "value": 2})), "{shown:?}");
    assert!(state.scan("last/pages", |_| Ok(true)).unwrap_err().to_string().contains("hides"));

    let start = |migrates: bool| {
        let builder =
            bench.builder().directory(bench.directory.path().join(migrates.to_string())).from_savepoint(&saved);
        builder
            .open(|graph| {
                let prices = graph.source("in", source(&queue)).map(|n| ("tea".to_owned(), json!({"n": n})));
                let sold =
                    prices.clone().map_with_collection("sold", |_, _, _, _: &mut Map<Decimal, String>| None::<()>);
                if migrates {
                    sold.schema(2, |old: u32| format!("{old} kg")).discard()
                } else {
                    sold.discard()
                }
                prices.count_window("last", 500, 1).schema(2, |n: u32| json!({"n": n})).discard();
                Ok(())
            })?
            .start()
    };
    assert!(start(false).unwrap_err().to_string().contains(".schema(2"));
    let running = start(true).unwrap();
    let [sold, last] = ["sold", "last"].map(|name| running.state::<String, CollectionSize>(name).unwrap());
    assert_eq!(
        sold.read("tea", |sold: &mut Map<Decimal, String>| sold.nth(99)).unwrap(),
        Some((99.into(), "2 kg".into()))
    );
    assert_eq!(last.read("tea", List::<Value>::pop).unwrap(), Some(json!({"n": 199})));
    running.stop().unwrap();
}

#[test]
fn distinct_counts_windows_by_count_and_the_best_values_span_batches() {
    let input = || vec![vec![(1_u8, 5_u64), (1, 9), (1, 5), (2, 5)], vec![(1, 7), (2, 5), (1, 1)]];
    assert_eq!(run(input(), 2, |pairs| pairs.count_distinct_by_key("s")), [vec![(1, 2), (2, 1)], vec![(1, 4)]]);
    assert_eq!(run(input(), 2, |pairs| pairs.count_window("s", 3, 2)), [[(1, vec![5, 9, 5])], [(1, vec![5, 7, 1])]]);
    assert_eq!(run(input(), 2, |pairs| pairs.top_by_key("s", 2, |n| *n))[1], [(1, vec![9, 7]), (2, vec![5, 5])]);
}

#[test]
fn a_top_can_shrink_but_cannot_grow_by_values_that_it_has_dropped() {
    let (bench, queue) = (Bench::new(), queue_of(vec![vec![(1_u8, 5_u64)]]));
    let run = |n, in_windows| {
        let context = bench.builder().open(|graph| {
            let pairs = graph.source("in", source(&queue));
            pairs.clone().top_by_key("best", n, |n| *n).discard();
            let events = pairs.event_time("time", |(_, ms)| *ms, Watermarks::ascending());
            events.tumbling(seconds(5)).top("lately", in_windows, |n| *n).into_stream().discard();
            Ok(())
        });
        context?.start()?.stop_gracefully()
    };
    run(3, 3).unwrap();
    run(2, 3).unwrap();
    assert!(run(3, 3).unwrap_err().to_string().contains("`best` had a top 2, and has a top 3 now"));
    assert!(run(2, 4).unwrap_err().to_string().contains("`lately` had a top 3, and has a top 4 now"));
}
