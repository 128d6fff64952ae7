//! Joins of two tables end with the join of the last rows.

use std::sync::atomic::{AtomicBool, Ordering};

use proptest::prelude::*;

use super::*;

/// Keys from here on are those of the right table. The value 0 removes a row, and 9 refers to nothing.
const RIGHT: u64 = 100;

fn joins<'g>(changes: Pairs<'g>, out: &Collection, has_joins: bool) -> Pairs<'g> {
    let [left, right] = [0, 1].map(|side| {
        let rows = changes.clone().filter(move |(key, _)| key / RIGHT == side);
        rows.map(|(key, row)| (key % RIGHT, Some(row).filter(|row| *row > 0))).to_table(&format!("table-{side}"))
    });
    if has_joins {
        let outer = left.outer_join("outer", &right).updates();
        outer
            .map_values(|both| both.map_or(0, |(left, right)| left.unwrap_or(0) * 10 + right.unwrap_or(0)))
            .sink("by-key", out.sink());
        let referring = left.left_join_by("referring", &right, |row| Some(*row).filter(|row| *row < 9)).updates();
        referring
            .map_values(|both| both.map_or(0, |(left, right)| left * 10 + right.unwrap_or(0)))
            .sink("by-row", out.sink());
    }
    changes
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 0, ..millpond_test_support::cases(1) })]

    #[test]
    fn joins_of_tables_follow_random_changes_and_know_the_rows_from_before_them(
        changes in prop::collection::vec((0..2_u64, 1..10_u64, 0..14_u64), 72),
    ) {
        let changes = Vec::from_iter(changes.iter().map(|(side, key, row)| (side * RIGHT + key, row.saturating_sub(4))));
        for (tasks, joins_from) in [(0, 0), (0, 11), (3, 0)] {
            let has_joins = Arc::new(AtomicBool::new(joins_from == 0));
            let asked = has_joins.clone();
            let mut app = Application::new(tasks, 1000, move |all, out| joins(all, out, asked.load(Ordering::Relaxed)));
            let (machine, all) = (Arc::new(TempDir::new().unwrap()), 0..tasks);
            for (batch, changes) in changes.chunks(6).enumerate() {
                if tasks == 0 && [0, joins_from].contains(&batch) {
                    app.running.remove(&0).into_iter().for_each(|(running, _)| running.stop_gracefully().unwrap());
                    has_joins.store(batch == joins_from, Ordering::Relaxed);
                    app.running.insert(0, (app.open(0, &machine).unwrap().start().unwrap(), machine.clone()));
                } else if batch % 7 == 0 {
                    app.start(all.clone());
                }
                changes.iter().for_each(|change| app.input.add(&format!("in-{}", change.0 % PARTITIONS), *change));
                app.await_output("read", 6 * (batch + 1));
            }
            let rows = BTreeMap::from_iter(changes.iter().copied());
            let row = |key: u64| rows.get(&key).copied().unwrap_or(0);
            let table = |sink| {
                let last = BTreeMap::from_iter(app.batches(sink).into_values().flatten());
                Vec::from_iter((1..10).map(|key| last.get(&key).copied().unwrap_or(0)))
            };
            let by_key = Vec::from_iter((1..10).map(|key| row(key) * 10 + row(RIGHT + key)));
            let by_row = Vec::from_iter((1..10).map(|key| row(key) * 10 + row(RIGHT + row(key) % 9)));
            let is_right = || table("by-key") == by_key && table("by-row") == by_row;
            app.tick_until(&format!("the tables of {tasks} tasks"), is_right);
            app.tick(6);
            prop_assert!(is_right());
        }
    }
}
