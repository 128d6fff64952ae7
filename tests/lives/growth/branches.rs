//! Operators whose results do not depend on the bounds of batches. A record is a key and a unique number, which is also its event time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, Mutex};

use millpond::calls::Calls;
use millpond::collections::Map;
use millpond::event::Watermarks;

use super::inputs::Streams;
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Operator {
    Records,
    Charged,
    Numbered,
    Collected,
    TimedOut,
    Window,
    RoutedWindow,
    GroupedWindow,
    ReducedWindow,
    InverseWindow,
    TotalWindow,
    CountedWindow,
    EventWindow,
    Sessions,
    TablesByKey,
    TablesByRow,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Route {
    Shuffled,
    Gathered,
    CoPartitioned,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Branch {
    pub(super) operator: Operator,
    route: Route,
    /// In batches.
    slide: u64,
    /// The number of windows that have a record.
    overlap: u64,
}

/// In batches.
pub(super) const LONGEST_SLIDE: u64 = 4;

static CALLS: LazyLock<Calls> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let calls = Calls::on(runtime.handle().clone()).timeout(LIMIT);
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    calls
});

/// The other side of calls.
#[derive(Default)]
pub(super) struct Bank {
    /// Calls with higher numbers stay open.
    pub(super) answers_up_to: u64,
    pub(super) ids: BTreeSet<(u64, String)>,
}

/// Returns the operators with random settings. Joins have many shuffles, so there is only one.
pub(super) fn random(dice: &mut Dice) -> Vec<Branch> {
    use Operator::*;
    let by_arrival = [Window, GroupedWindow, ReducedWindow, InverseWindow, TotalWindow, CountedWindow, RoutedWindow];
    let others = [
        Records,
        Charged,
        Numbered,
        Collected,
        TimedOut,
        EventWindow,
        Sessions,
        *dice.one_of(&[TablesByKey, TablesByRow]),
    ];
    let branch = |operator| Branch {
        operator,
        route: *dice.one_of(&[
            Route::Shuffled,
            Route::Shuffled,
            Route::CoPartitioned,
            Route::CoPartitioned,
            Route::Gathered,
        ]),
        slide: 1 + dice.below(LONGEST_SLIDE),
        overlap: 1 + dice.below(3),
    };
    others.into_iter().chain(by_arrival).map(branch).collect()
}

impl Branch {
    pub(super) fn sink(self) -> String {
        self.name("out")
    }

    fn name(self, part: &str) -> String {
        format!("{:?}-{part}", self.operator)
    }

    pub(super) fn apply<'g>(self, streams: &Streams<'g>, bank: &Arc<Mutex<Bank>>) -> Pairs<'g> {
        let (name, length, slide) = (&self.name("state"), seconds(self.overlap * self.slide), seconds(self.slide));
        let gathered = || streams.gathered.get_or_init(|| streams.others.clone().gather("all")).clone();
        let routed = || match self.route {
            Route::Shuffled => streams.shuffled.get_or_init(|| streams.others.clone().shuffle("keys")).clone(),
            Route::Gathered => gathered(),
            Route::CoPartitioned => streams.co_partitioned.clone(),
        };
        let numbers = || gathered().map(|pair| pair.1);
        match self.operator {
            Operator::Records => streams.others.clone(),
            Operator::Charged => charge(routed(), name, bank.clone()),
            Operator::Numbered => routed().map_with_state(name, |_, key: &String, _, seen: &mut State<'_, u64>| {
                seen.update(seen.get().unwrap_or(&0) + 1);
                Some((key.clone(), *seen.get()?))
            }),
            Operator::Collected => {
                routed().map_with_collection(name, |_, key: &String, number: u64, seen: &mut Map<u64, u64>| {
                    (0..10).for_each(|part| _ = seen.insert(number * 10 + part, number));
                    Some((key.clone(), seen.iter().map(|(_, number)| number).sum::<u64>()))
                })
            }
            Operator::TimedOut => {
                let hold = |_, key: &String, number: Option<u64>, sum: &mut State<'_, u64>| {
                    let held = sum.get().copied().unwrap_or(0);
                    number.into_iter().for_each(|number| sum.update(held + number));
                    sum.is_timing_out().then(|| (key.clone(), held))
                };
                // The keys are new, or the last records would renew every timeout.
                let pairs = streams.others.clone().map(|(_, number)| (number.to_string(), number));
                pairs.shuffle(&self.name("keys")).map_with_state(name, hold).timeout(length)
            }
            Operator::RoutedWindow => routed().window(name, length, slide),
            Operator::Window => streams.others.clone().window(name, length, slide),
            Operator::GroupedWindow => routed().group_by_key_and_window(name, length, slide).flat_map_values(|all| all),
            Operator::ReducedWindow => routed().reduce_by_key_and_window(name, add, length, slide),
            Operator::InverseWindow => {
                routed().reduce_by_key_and_window_incremental(name, add, |a, b| a - b, length, slide)
            }
            Operator::TotalWindow => {
                numbers().reduce_by_window(name, add, length, slide).map(|sum| (String::new(), sum))
            }
            Operator::CountedWindow => numbers().count_by_window(name, length, slide).map(|sum| (String::new(), sum)),
            Operator::EventWindow | Operator::Sessions => self.by_event_time(streams),
            Operator::TablesByKey | Operator::TablesByRow => self.join(streams),
        }
    }

    /// Returns a stream in which the records of a key keep their order.
    fn ordered<'g>(self, streams: &Streams<'g>) -> Pairs<'g> {
        if self.route == Route::CoPartitioned { streams.co_partitioned.clone() } else { streams.topic.clone() }
    }

    fn by_event_time<'g>(self, streams: &Streams<'g>) -> Pairs<'g> {
        let marks = Watermarks::ascending().wait_for_idle();
        let timed = self.ordered(streams).event_time(&self.name("time"), |pair| pair.1, marks);
        let timed = if self.route == Route::CoPartitioned { timed } else { timed.shuffle(&self.name("keys")) };
        let slide = milliseconds(15 * self.slide);
        let windows = match self.operator {
            Operator::Sessions => timed.session(slide),
            _ if self.overlap == 1 => timed.tumbling(slide),
            _ => timed.sliding(slide * self.overlap as u32, slide),
        };
        // Without a shuffle each task has its own watermark, which may close a window of the last records too.
        let sums = windows.reduce(&self.name("state"), add).filter(|(_, sum)| *sum < END);
        sums.map(|((key, window), sum)| (format!("{key} from {}", window.start_ms), sum)).into_stream()
    }

    /// The tables have many keys, so that rows from all stages are left at the end.
    fn join<'g>(self, streams: &Streams<'g>) -> Pairs<'g> {
        let [left, right] = [0, 1].map(|side| {
            let changes = self.ordered(streams).filter(move |(_, number)| number % 2 == side);
            let changes = changes.map(|(key, number)| {
                (
                    format!("{key}/{}", number % 3),
                    (number % 7 > 0).then(|| (format!("{key}/{}", number / 3 % 3), number)),
                )
            });
            changes.to_table(&self.name(&side.to_string()))
        });
        let number = |row: Option<Pair>| row.map_or(0, |row| row.1);
        if self.operator == Operator::TablesByKey {
            let joined = left.outer_join(&self.name("state"), &right).updates();
            joined.map_values(move |both| both.map_or(0, |(left, right)| number(left) * 1_000_000 + number(right)))
        } else {
            let joined = left.left_join_by(&self.name("state"), &right, |row| Some(row.0.clone())).updates();
            joined.map_values(move |both| both.map_or(0, |(left, right)| left.1 * 1_000_000 + number(right)))
        }
    }

    /// Returns what must be the same in any run: the last value of each key, the sum of its values, or how often each record has come.
    pub(super) fn digest(self, output: impl Iterator<Item = Pair>) -> BTreeMap<String, u64> {
        use Operator::*;
        let mut digest = BTreeMap::new();
        for (key, value) in output {
            match self.operator {
                Collected | TablesByKey | TablesByRow => _ = digest.insert(key, value),
                ReducedWindow | InverseWindow | TotalWindow | CountedWindow => *digest.entry(key).or_default() += value,
                _ => *digest.entry(format!("{key}: {value}")).or_default() += 1,
            }
        }
        digest.retain(|_, value| *value > 0);
        digest
    }
}

pub(super) fn is_charged(pair: &Pair) -> bool {
    pair.1.is_multiple_of(5)
}

fn charge<'g>(pairs: Pairs<'g>, name: &str, bank: Arc<Mutex<Bank>>) -> Pairs<'g> {
    let outcomes = pairs.filter(is_charged).call_after_commit(name, CALLS.clone(), move |call| {
        let mut bank = bank.lock().unwrap();
        bank.ids.insert((call.request, call.id));
        std::future::ready(if call.request <= bank.answers_up_to { Ok(call.request) } else { Err("not yet") })
    });
    outcomes.map(|(call, answer)| (call.key, answer.unwrap()))
}
