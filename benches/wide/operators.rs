//! The rows of the operators. Each reads generated orders, and discards its results.

use std::collections::VecDeque;

use millpond::MaterializedTable;
use millpond::collections::{List, Map, SortedMap};
use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond_benches::generated::Generated;

use crate::floors;
use crate::orders::{Load, Order, Profile, remember, user};
use crate::rows::{Measure, Operator, Orders, of_operator};

fn by_user(orders: Orders<'_>) -> DStream<'_, (String, Order)> {
    orders.key_by(|order| order.user.clone())
}

fn cents(orders: Orders<'_>) -> DStream<'_, (String, i64)> {
    orders.map(|order| (order.user, order.cents))
}

fn events<'g>(orders: Orders<'g>, name: &str) -> EventStream<'g, Order> {
    orders.event_time(name, |order| order.at_ms, Watermarks::bounded_out_of_orderness(seconds(1)))
}

fn timed_cents(orders: Orders<'_>) -> EventStream<'_, (String, i64)> {
    events(orders, "time").map(|order| (order.user, order.cents))
}

fn timed_orders(orders: Orders<'_>) -> EventStream<'_, (String, Order)> {
    events(orders, "time").key_by(|order| order.user.clone())
}

fn rows(orders: Orders<'_>, load: Load) -> MaterializedTable<'_, u64, Order> {
    orders.key_by(move |order| order.id % load.users).into_table("rows")
}

fn users<'g>(orders: &Orders<'g>, load: Load) -> MaterializedTable<'g, String, String> {
    let users = Generated::new([load.users], 4, |number| (user(number), format!("tier-{}", number % 4)));
    orders.graph().source("users-in", users.by_the_clock()).into_table("users")
}

fn add(sum: i64, cents: i64) -> i64 {
    sum + cents
}

fn total(cents: Option<i64>, sum: &mut State<'_, i64>) -> Option<i64> {
    sum.update(add(sum.get().copied().unwrap_or(0), cents?));
    sum.get().copied()
}

const PER_BATCH: &[Operator] = &[
    ("map", floors::each, |orders, _| orders.map(|order| order.cents).discard()),
    ("filter", floors::each, |orders, _| orders.filter(|order| order.cents > 5000).discard()),
    ("flat_map", floors::each, |orders, _| orders.flat_map(|order| [order.user, order.item]).discard()),
    ("union", floors::each, |orders, _| orders.clone().union(orders).discard()),
    ("repartition", floors::each, |orders, _| orders.repartition(8).discard()),
    ("count", floors::each, |orders, _| orders.count().discard()),
    ("reduce_by_key", floors::sums_of_batches, |orders, _| cents(orders).reduce_by_key(add).discard()),
    ("group_by_key", floors::groups_of_batches, |orders, _| by_user(orders).group_by_key().discard()),
    ("join", floors::joins_of_batches, |orders, _| {
        orders.clone().key_by(|order| order.id).join(orders.map(|order| (order.id, order.cents))).discard();
    }),
    ("map_recorded", floors::each, |orders, _| {
        orders.map_recorded("looked-up", |order| order.id, |id| id % 7).discard();
    }),
];

const WITH_STATE: &[Operator] = &[
    ("fold_state", floors::sums, |orders, _| cents(orders).fold_state("s", 0, add).discard()),
    ("fold_state-texts", floors::profiles, |orders, _| {
        by_user(orders).fold_state("s", Profile::default(), Profile::add).discard()
    }),
    ("update_state_by_key", floors::all_sums, |orders, _| {
        cents(orders).update_state_by_key("s", |cents, sum| Some(sum.unwrap_or(0) + cents.sum())).discard();
    }),
    ("map_with_state", floors::sums, |orders, _| {
        cents(orders).map_with_state("s", |_, _, cents, sum| total(cents, sum)).discard()
    }),
    ("map_with_state-list", floors::recent, |orders, _| {
        let recent = by_user(orders).map_with_state("s", |_, _, order, items: &mut State<'_, VecDeque<String>>| {
            if !items.exists() {
                items.update(VecDeque::new());
            }
            Some(remember(items.get_mut()?, order?))
        });
        recent.discard();
    }),
    ("timeout", floors::sums, |orders, _| {
        cents(orders).map_with_state("s", |_, _, cents, sum| total(cents, sum)).timeout(seconds(5)).discard();
    }),
    ("timers", floors::sums, |orders, _| {
        let sums = cents(orders).map_with_state("s", |time, _, cents, sum: &mut State<'_, i64>| {
            match cents {
                None => sum.remove(),
                Some(_) if !sum.exists() => sum.set_timer(time + seconds(5)),
                Some(_) => {}
            }
            total(cents, sum)
        });
        sums.timers().discard();
    }),
    ("Map", floors::sets, |orders, _| {
        by_user(orders)
            .map_with_collection("s", |_, _, order, items: &mut Map<String>| items.insert(order.item, ()))
            .discard();
    }),
    ("SortedMap", floors::sorted_sets, |orders, _| {
        let add = |_, _: &String, order: Order, items: &mut SortedMap<String, ()>| items.insert(order.item, ());
        by_user(orders).map_with_collection("s", add).discard();
    }),
    ("List", floors::lists, |orders, _| {
        by_user(orders)
            .map_with_collection("s", |_, _, order, all: &mut List<Order>| {
                all.push(order);
                Some(all.len())
            })
            .discard();
    }),
    ("window", floors::sliding_orders, |orders, _| orders.window("s", seconds(5), seconds(1)).discard()),
    ("window-reduce", floors::sliding_sums, |orders, _| {
        cents(orders).reduce_by_key_and_window("s", add, seconds(5), seconds(1)).discard()
    }),
    ("window-inverse", floors::sliding_sums, |orders, _| {
        let (subtract, has_any) = (|sum, cents| sum - cents, |_: &String, sum: &i64| *sum != 0);
        cents(orders)
            .reduce_by_key_and_window_incremental_filtered("s", add, subtract, has_any, seconds(5), seconds(1))
            .discard();
    }),
];

const OVER_EVENT_TIME: &[Operator] = &[
    ("tumbling", floors::window_sums, |orders, _| {
        timed_cents(orders).tumbling(seconds(2)).reduce("s", add).into_stream().discard()
    }),
    ("sliding", floors::sliding_sums, |orders, _| {
        timed_cents(orders).sliding(seconds(5), seconds(1)).reduce("s", add).into_stream().discard();
    }),
    ("session", floors::window_sums, |orders, _| {
        timed_cents(orders).session(seconds(2)).reduce("s", add).into_stream().discard()
    }),
    ("tumbling-group", floors::window_groups, |orders, _| {
        timed_orders(orders).tumbling(seconds(2)).group("s").into_stream().discard()
    }),
    ("count_distinct", floors::window_sets, |orders, _| {
        let items = events(orders, "time").map(|order| (order.user, order.item));
        items.tumbling(seconds(2)).count_distinct("s").into_stream().discard();
    }),
    ("drop_duplicates", floors::window_sums, |orders, _| {
        events(orders, "time").drop_duplicates_within("s", |order| order.id, seconds(2)).into_stream().discard();
    }),
    ("in_time_order", floors::sorted_by_time, |orders, _| {
        timed_orders(orders).in_time_order("s").into_stream().discard()
    }),
    ("map_with_state-timed", floors::sorted_by_time, |orders, _| {
        timed_cents(orders).map_with_state("s", |_, _, cents, sum| total(cents, sum)).into_stream().discard();
    }),
    ("join_between", floors::joins_of_batches, |orders, _| {
        let paid = events(orders.clone(), "paid").map(|order| (order.id, order.cents));
        events(orders, "time")
            .key_by(|order| order.id)
            .join_between("s", paid, seconds(1), seconds(1))
            .into_stream()
            .discard();
    }),
];

const OF_TABLES: &[Operator] = &[
    ("into_table", floors::rows, |orders, load| rows(orders, load).updates().discard()),
    ("join_table", floors::look_ups, |orders, load| {
        let users = users(&orders, load);
        by_user(orders).join_table(&users).discard();
    }),
    ("join_by", floors::look_ups, |orders, load| {
        let users = users(&orders, load);
        rows(orders, load).join_by("joined", &users, |order| Some(order.user.clone())).updates().discard();
    }),
    ("group_by-sum", floors::sums_of_rows, |orders, load| {
        rows(orders, load).group_by(|_, order| (order.item, order.cents)).sum("sums").updates().discard();
    }),
    ("group_by-max", floors::sums_of_rows, |orders, load| {
        rows(orders, load).group_by(|_, order| (order.item, order.cents)).max("largest").updates().discard();
    }),
];

pub(crate) fn all() -> Vec<(&'static str, Measure)> {
    [PER_BATCH, WITH_STATE, OVER_EVENT_TIME, OF_TABLES].into_iter().flatten().map(of_operator).collect()
}
