//! Plain loops on one thread that do the work of the operators, and save nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hint::black_box;

use hashbrown::{HashMap, HashSet};

use crate::orders::{Load, Order, Profile, user};

fn keep<T>(value: T) {
    black_box(value);
}

pub(crate) fn each(load: Load) {
    load.orders().for_each(keep);
}

/// Updates a state for each user.
fn by_user<S: Default>(orders: impl Iterator<Item = Order>, mut add: impl FnMut(&mut S, Order)) -> HashMap<String, S> {
    let mut states = HashMap::<String, S>::new();
    orders.for_each(|order| add(states.entry_ref(&order.user).or_default(), order));
    black_box(states)
}

fn add(sum: &mut i64, order: Order) {
    *sum += order.cents;
}

pub(crate) fn sums_of_batches(load: Load) {
    load.batches().for_each(|batch| keep(by_user(batch, add)));
}

pub(crate) fn groups_of_batches(load: Load) {
    load.batches().for_each(|batch| keep(by_user(batch, Vec::push)));
}

pub(crate) fn joins_of_batches(load: Load) {
    for batch in load.batches() {
        let orders = Vec::from_iter(batch);
        let cents = HashMap::<_, _>::from_iter(orders.iter().map(|order| (order.id, order.cents)));
        orders.into_iter().for_each(|order| keep((cents.get(&order.id), order)));
    }
}

pub(crate) fn sums(load: Load) {
    by_user(load.orders(), add);
}

/// Also lists all sums after each batch.
pub(crate) fn all_sums(load: Load) {
    let mut sums = HashMap::<String, i64>::new();
    for batch in load.batches() {
        batch.for_each(|order| *sums.entry(order.user).or_default() += order.cents);
        sums.iter().for_each(|(user, sum)| keep((user.clone(), *sum)));
    }
}

pub(crate) fn profiles(load: Load) {
    by_user(load.orders(), |profile: &mut Profile, order| *profile = std::mem::take(profile).add(order));
}

pub(crate) fn recent(load: Load) {
    by_user(load.orders(), |items, order| keep(crate::orders::remember(items, order)));
}

pub(crate) fn sets(load: Load) {
    by_user(load.orders(), |items: &mut HashSet<String>, order| keep(items.insert(order.item)));
}

pub(crate) fn sorted_sets(load: Load) {
    by_user(load.orders(), |items: &mut BTreeSet<String>, order| keep(items.insert(order.item)));
}

pub(crate) fn lists(load: Load) {
    by_user(load.orders(), Vec::push);
}

/// Lists the sums of the last five batches after each.
pub(crate) fn sliding_sums(load: Load) {
    let (mut panes, mut sums) = (VecDeque::new(), HashMap::<String, i64>::new());
    for batch in load.batches() {
        let pane = by_user(batch, add);
        pane.iter().for_each(|(user, cents)| *sums.entry_ref(user).or_default() += cents);
        panes.push_back(pane);
        let leaving = if panes.len() > 5 { panes.pop_front() } else { None };
        leaving.into_iter().flatten().for_each(|(user, cents)| *sums.entry(user).or_default() -= cents);
        sums.retain(|_, sum| *sum != 0);
        sums.iter().for_each(|(user, sum)| keep((user.clone(), *sum)));
    }
}

/// Lists the orders of the last five batches after each.
pub(crate) fn sliding_orders(load: Load) {
    let mut panes = VecDeque::new();
    for batch in load.batches() {
        panes.push_front(Vec::from_iter(batch));
        panes.truncate(5);
        panes.iter().flatten().cloned().for_each(keep);
    }
}

/// Keeps a state for each user and window of two seconds, and drops the windows that have closed.
fn windows<S: Default>(load: Load, add: impl Fn(&mut S, Order)) {
    let mut open = BTreeMap::<u64, HashMap<String, S>>::new();
    for order in load.orders() {
        let window = order.at_ms / 2000;
        add(open.entry(window).or_default().entry_ref(&order.user).or_default(), order);
        open.first_entry().filter(|first| first.key() + 1 < window).into_iter().for_each(|first| keep(first.remove()));
    }
}

pub(crate) fn window_sums(load: Load) {
    windows(load, add);
}

pub(crate) fn window_groups(load: Load) {
    windows(load, Vec::push);
}

pub(crate) fn window_sets(load: Load) {
    windows(load, |items: &mut HashSet<String>, order| keep(items.insert(order.item)));
}

pub(crate) fn sorted_by_time(load: Load) {
    let mut waiting = BTreeMap::new();
    for order in load.orders() {
        let until_ms = order.at_ms - 1000;
        waiting.insert((order.at_ms, order.id), order);
        while let Some(first) = waiting.first_entry().filter(|first| first.key().0 < until_ms) {
            keep(first.remove());
        }
    }
}

pub(crate) fn rows(load: Load) {
    let mut rows = HashMap::new();
    load.orders().for_each(|order| keep(rows.insert(order.id % load.users, order)));
}

pub(crate) fn look_ups(load: Load) {
    let users =
        HashMap::<_, _>::from_iter((0..load.users).map(|number| (user(number), format!("tier-{}", number % 4))));
    load.orders().for_each(|order| keep((users.get(&order.user).cloned(), order)));
}

pub(crate) fn sums_of_rows(load: Load) {
    let (mut rows, mut sums) = (HashMap::new(), HashMap::<String, i64>::new());
    for order in load.orders() {
        *sums.entry_ref(&order.item).or_default() += order.cents;
        if let Some(old) = rows.insert(order.id % load.users, order) {
            *sums.entry(old.item).or_default() -= old.cents;
        }
    }
    keep(sums);
}
