//! Random pipelines whose final results depend on neither the bounds of batches nor the order across partitions.

use std::hash::{DefaultHasher, Hash, Hasher};

use proptest::prelude::*;

use super::*;

/// The slide of all windows, in batches.
const SLIDE: usize = 3;

/// Every step takes and returns pairs of a key and a unique id.
#[derive(Clone, Copy, Debug)]
enum Step {
    Rekey(u64),
    Filter,
    Shuffle,
    Gather,
    Union,
    JoinShuffled,
    JoinGathered,
    Group,
    Number,
    Window,
    KeyedWindow,
    Transform,
}

/// How a pipeline ends. All but the first put out growing sums by key.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Records,
    CombinedFirst,
    EveryState,
    LongWindow,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish() >> 16
}

fn apply<'g>(pairs: Pairs<'g>, (number, step): (usize, &Step)) -> Pairs<'g> {
    let [a, b] = &["a", "b"].map(|name| format!("{name}{number}"));
    let slide = seconds(SLIDE as u64);
    match *step {
        Step::Rekey(keys) => pairs.map(move |(_, id)| (id % keys, id)),
        Step::Filter => pairs.filter(move |pair| hash((pair, number)) % 4 > 0),
        Step::Shuffle => pairs.shuffle(a),
        Step::Gather => pairs.gather(a),
        Step::Union => pairs.clone().shuffle(a).union(pairs.map_values(move |id| hash((id, number))).shuffle(b)),
        Step::JoinShuffled | Step::JoinGathered => {
            let left = pairs.map(|(key, id)| (id, key));
            let right = left.clone().flat_map(|(id, _)| (0..id % 4).map(move |part| (id, part)));
            let groups = match step {
                Step::JoinShuffled => left.shuffle(a).cogroup(right.shuffle(b)),
                _ => left.gather(a).cogroup(right.gather(b)),
            };
            groups.map(|(id, (keys, parts))| (keys.iter().sum(), hash((id, keys, parts))))
        }
        Step::Group => pairs.shuffle(a).group_by_key().flat_map_values(|ids| ids),
        Step::Number => pairs.shuffle(a).map_with_state(b, |_, key, _, seen: &mut State<'_, u64>| {
            seen.update(seen.get().unwrap_or(&0) + 1);
            Some((*key, hash((key, seen.get()))))
        }),
        Step::Window => pairs.window(a, slide, slide),
        Step::KeyedWindow => pairs.shuffle(a).group_by_key_and_window(b, slide, slide).flat_map_values(|ids| ids),
        Step::Transform => pairs.gather(a).transform(|all, _| all.map(|(key, id)| (key + 1, id))),
    }
}

impl End {
    fn apply(self, pairs: Pairs<'_>) -> Pairs<'_> {
        let sum = |new: millpond::Values<'_, u64>, old: Option<u64>| Some(new.fold(old.unwrap_or(0), add));
        match self {
            End::Records => pairs,
            End::CombinedFirst => pairs.reduce_by_key(add).shuffle("end").fold_state("sums", 0, add),
            // A key is there once, so the last operator changes nothing.
            End::EveryState => pairs.shuffle("end").update_state_by_key("sums", sum).gather("all").reduce_by_key(add),
            End::LongWindow => {
                let (length, slide) = (minutes(6000), seconds(SLIDE as u64));
                let sums = pairs.shuffle("end").reduce_by_key_and_window("sums", add, length, slide);
                sums.gather("all").map(|(_, sum)| (0, sum)).reduce_by_key(add)
            }
        }
    }

    fn results(self, app: &Application) -> Vec<Pair> {
        let all = app.output("out");
        if self == End::Records { all } else { BTreeMap::from_iter(all).into_iter().collect() }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    use Step::*;
    let plain =
        &[Filter, Shuffle, Gather, Union, JoinShuffled, JoinGathered, Group, Number, Window, KeyedWindow, Transform];
    prop::collection::vec(prop_oneof![1 => (1..9_u64).prop_map(Rekey), 7 => prop::sample::select(plain)], 1..5)
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..millpond_test_support::cases(2) })]

    #[test]
    fn a_random_pipeline_has_the_results_of_one_context_with_1_2_and_5_tasks(
        steps in steps(),
        end in prop::sample::select(&[End::Records, End::CombinedFirst, End::EveryState, End::LongWindow]),
        keys in prop::collection::vec(0..8_u64, 30..70),
        rate in 20..50_u64,
        (lost, after, away) in (0..10_u32, 0..8_usize, 0..5_usize),
    ) {
        let run = |tasks: u32| {
            let steps = steps.clone();
            let mut app =
                Application::new(tasks, rate, move |pairs, _| end.apply(steps.iter().enumerate().fold(pairs, apply)));
            app.write(keys.iter().copied().zip(0..));
            for task in 0..tasks.max(1) {
                app.start(task..task + 1);
                app.tick(1);
            }
            app.await_output("read", keys.len());
            app
        };
        let alone = run(0);
        alone.tick(SLIDE);
        let expected = end.results(&alone);
        for tasks in [1, 2, 5] {
            let (mut app, lost) = (run(tasks), lost % tasks);
            app.tick(after);
            app.lose(lost);
            app.tick(away);
            app.start(lost..lost + 1);
            // The sum of the results only grows.
            let sum = |pairs: &[Pair]| pairs.iter().map(|pair| pair.1 + 1).sum::<u64>();
            app.tick_until(&format!("the results of {tasks} tasks"), || sum(&end.results(&app)) >= sum(&expected));
            app.tick(SLIDE);
            prop_assert_eq!(&end.results(&app), &expected, "{} tasks", tasks);
        }
    }
}
