//! Results that are easy to get wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use millpond::source::{RowEdit, TableChange, TableEdit};
use millpond::{BoxError, StateBackend};
use millpond_sql::Views;
use millpond_sql::datafusion::arrow::array::{ArrayRef, Int64Array, RecordBatch};
use millpond_testkit::{Collection, TestPond, json};
use serde::de::DeserializeOwned;

use super::program::{Edit, Form, Item, Program, event, fed, lines, pipeline, put, rows, sink, view};
use super::setting;
use crate::{Order, assert_contains};

fn program(queries: &[&str]) -> Program {
    let views = queries.iter().enumerate().map(|(at, sql)| view(&format!("v{at}"), Form::TableIfKeyed, sql));
    Program::new(&Vec::from_iter(views), |builder| builder)
}

#[test]
fn a_group_leaves_with_its_last_row_and_a_sum_of_nulls_is_null() {
    let mut program =
        program(&["select c, sum(a), avg(a) from t group by c", "select count(*), sum(a), max(a) from t"]);
    program.expect(&["", "0 null null"]);
    program.feed("t", &[put(1, "x", 5), put(2, "x", None)]).expect(&["x 5 5", "2 5 5"]);
    program.feed("t", &[(1, None)]).expect(&["x null null", "1 null null"]);
    program.feed("t", &[(2, None)]).expect(&["", "0 null null"]);
}

#[test]
fn a_maximum_stays_until_its_last_copy_leaves() {
    let mut program = program(&["select max(a), count(distinct a) from t"]);
    program.feed("t", &[put(1, "x", 9), put(2, "x", 9), put(3, "x", -4)]).expect(&["9 2"]);
    program.feed("t", &[(1, None)]).expect(&["9 2"]);
    program.feed("t", &[(2, None)]).expect(&["-4 1"]);
}

#[test]
fn both_sides_of_a_join_change_in_one_batch() {
    let mut program =
        program(&["select t.c, u.c as other from t join u using (a)", "select t.c || o.c from t join t o using (a)"]);
    program
        .feed("t", &[put(1, "x", 1), put(2, "y", 1)])
        .feed("u", &[put(1, "p", 1)])
        .expect(&["x p, y p", "xx, xy, yx, yy"]);
    program.feed("t", &[put(1, "z", 1), (2, None)]).feed("u", &[put(1, "q", 1)]).expect(&["z q", "zz"]);
}

#[test]
fn an_outer_join_gains_its_first_partner_and_loses_its_last() {
    let mut program = program(&["select a, t.c, u.c as other from t full join u using (a)"]);
    program.feed("t", &[put(1, "x", 1)]).expect(&["1 x null"]);
    program.feed("u", &[put(1, "p", 1), put(2, "q", 1)]).expect(&["1 x p, 1 x q"]);
    program.feed("u", &[(1, None)]).expect(&["1 x q"]);
    program.feed("u", &[put(2, "q", 2)]).expect(&["1 x null, 2 null q"]);
}

#[test]
fn nulls_group_but_never_join_and_empty_a_not_in() {
    let not_in = "select c from t where a not in (select a from u)";
    let mut program = program(&["select a, count(*) from t group by a", "select t.c from t join u using (a)", not_in]);
    program.feed("t", &[put(1, "x", None), put(2, "y", None), put(3, "z", 1)]).expect(&["1 1, null 2", "", "x, y, z"]);
    program.feed("u", &[put(1, "p", 2)]).expect(&["1 1, null 2", "", "z"]);
    program.feed("u", &[put(2, "p", None)]).expect(&["1 1, null 2", "", ""]);
    program.feed("u", &[(2, None)]).expect(&["1 1, null 2", "", "z"]);
}

#[test]
fn a_sum_of_floats_recovers_from_huge_values_and_nan() {
    let mut program = program(&["select sum(cast(c as double)) from t"]);
    program.feed("t", &[put(1, "0.1", None)]).expect(&["0.1"]);
    for value in ["1e20", "NaN", "inf", "-inf"] {
        program.feed("t", &[put(2, value, None)]).expect(&[value]);
        program.feed("t", &[(2, None)]).expect(&["0.1"]);
    }
}

#[test]
fn a_sum_of_integers_fails_only_if_its_result_overflows() {
    let mut program = program(&["select sum(a) from s"]);
    program.feed("s", &[i64::MAX, i64::MAX, -i64::MAX].map(|a| put(0, "x", a))).expect(&[&i64::MAX.to_string()]);
    let error = program.feed("s", &[put(0, "x", 1)]).pond.try_tick().unwrap_err();
    assert_contains(error, "v0");
}

#[test]
fn ties_in_a_top_are_broken_by_the_row_and_equal_rows_count() {
    let mut program = program(&["select c from t order by a desc limit 2", "select c from s order by a desc limit 2"]);
    for (key, c, top) in [(1, "z", "z"), (2, "x", "x, z"), (3, "y", "x, y"), (4, "x", "x, x"), (5, "x", "x, x")] {
        program.feed("t", &[put(key, c, 1)]).feed("s", &[put(key, c, 1)]).expect(&[top, top]);
    }
    program.feed("t", &[(2, None), (5, None)]).expect(&["x, y", "x, x"]);
}

#[test]
fn equal_numbers_are_one_key() {
    let mut program =
        program(&["select d, f, count(*) from t group by d, f", "select count(*) from t join t o using (d, f)"]);
    let row = |key, d: &str, f| (key, Some(Item { d: d.parse().ok(), f: Some(f), ..Item::default() }));
    program.feed("t", &[row(1, "1.5", 0.0), row(2, "1.50", -0.0)]).expect(&["1.5 0 2", "4"]);
    program.feed("t", &[(1, None)]).expect(&["1.5 0 1", "1"]);
}

#[test]
fn rows_change_and_swap_their_keys_but_cannot_share_one() {
    let mut program =
        Program::new(&[view("v", Form::Orders, "select c as card, a as cents from t")], |builder| builder);
    program.feed("t", &[put(1, "x", 1), put(2, "y", 2)]).expect(&["x 1, y 2"]);
    program.feed("t", &[put(1, "y", 1), put(2, "x", 2)]).expect(&["x 2, y 1"]);
    assert_eq!(program.pond.new_output("v-copy").values.len(), 4);
    program.feed("t", &[put(1, "z", 1)]).expect(&["x 2, z 1"]);
    assert_eq!(program.pond.new_output("v-copy"), [("y", None), ("z", crate::orders(&[("z", 1)]).pop())]);
    assert_contains(program.feed("t", &[put(1, "x", 2)]).pond.try_tick().unwrap_err(), "the same key");
}

#[test]
fn a_row_or_pair_that_exists_only_within_a_batch_is_never_computed() {
    let mut program = program(&[
        "select 6 / a from t",
        "select 6 / count(*) from t group by c",
        "select 6 / (t.a - u.a) from t join u using (c)",
        "select t.a from t join u on t.c = u.c and 6 / (t.a - u.a) <> 0",
        "select 6 / coalesce(u.a, 0) from t left join u using (c)",
    ]);
    program
        .feed("t", &[put(1, "x", 0), put(1, "x", 1)])
        .feed("u", &[put(1, "x", 2)])
        .expect(&["6", "6", "-6", "1", "3"]);
    program.feed("t", &[put(1, "x", 2)]).feed("u", &[put(1, "x", 1)]).expect(&["3", "6", "6", "2", "6"]);
    program.feed("t", &[(1, None)]).feed("u", &[(1, None)]).expect(&[""; 5]);
}

#[test]
fn a_row_that_a_condition_excludes_is_never_computed() {
    let mut program = program(&[
        "select a from (select a from t where a <> 0) where 6 / a > 1",
        "select case when a <> 0 then 6 / a end from t",
        "select sum(6 / a) filter (where a <> 0) from t",
        "select 6 / t.a from t join u using (c)",
        "select 6 / sum(a) from t group by c having sum(a) <> 0",
    ]);
    program
        .feed("t", &[put(1, "x", 0), put(2, "y", 2)])
        .feed("u", &[put(1, "y", 1)])
        .expect(&["2", "3, null", "3", "3", "3"]);
}

#[test]
fn a_row_that_went_to_the_dead_letters_can_be_deleted() {
    let mut pond = TestPond::new(|graph| {
        graph.dead_letters(5).sink("dead", Collection::new().sink());
        pipeline(graph, &[view("v", Form::TableIfKeyed, "select count(*), sum(6 / a) from t")])
    });
    pond.feed("t", [put(1, "x", 0), put(2, "x", 2)].map(json)).tick();
    assert_eq!(rows(&mut pond, "v"), ["1 3"]);
    pond.crash().feed("t", [(1, None), put(3, "x", 3)].map(json)).tick();
    assert_eq!(rows(&mut pond, "v"), ["2 5"]);
    assert_eq!(pond.output("dead").values.len(), 1);
}

#[test]
fn a_late_record_changes_no_closed_window_and_is_counted() {
    let mut program = program(&[
        "select window_end, count(*) from tumble(table e, descriptor(ts), interval '10 seconds') group by 1",
    ]);
    program.feed("e", &[event(100, "x"), event(109, "x"), event(110, "x")]).expect(&[""]);
    program.feed("e", &[event(113, "x")]).expect(&["110 2"]);
    program.feed("e", &[event(105, "x"), event(123, "x")]).expect(&["110 2, 120 2"]);
    assert!(program.pond.running().unwrap().prometheus().contains("\"late_records\""));
}

/// `MILLPOND_SQL_PARTNERS` sets their number, in steps of 10,000.
#[test]
fn one_change_meets_many_partners() {
    let partners = setting("MILLPOND_SQL_PARTNERS", 20_000) as i64;
    let sql = "select t.a, count(*), sum(s.a) from s left join t using (c) group by t.a";
    let mut program =
        Program::new(&[view("v", Form::TableIfKeyed, sql)], |builder| builder.state_backend(StateBackend::RocksDb));
    for first in (0..partners).step_by(10_000) {
        program.feed("s", &Vec::from_iter((first..first + 10_000).map(|a| put(0, "x", a)))).pond.tick();
    }
    for (edit, a) in [((1, None), "null"), (put(1, "x", 1), "1"), (put(1, "x", 2), "2"), ((1, None), "null")] {
        program.feed("t", &[edit]).expect(&[&format!("{a} {partners} {}", partners * (partners - 1) / 2)]);
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        println!("{}", status.lines().find(|line| line.starts_with("VmHWM")).unwrap_or_default());
    }
}

#[test]
fn a_row_that_leaves_without_having_entered_stops_the_pipeline() {
    for sql in [
        "select c, max(a) from t group by c",
        "select a, count(*) from t group by a",
        "select a from t order by a limit 3",
        "select t.c from t join t o using (a)",
    ] {
        let factor = Arc::new(AtomicI64::new(1));
        let current = factor.clone();
        let mut pond = TestPond::new(move |graph| {
            let (table, factor) = (fed(graph, "t").to_table("rows"), current.clone());
            let convert = move |_, rows: Vec<Item>| {
                let a = Int64Array::from_iter_values(rows.iter().map(|_| factor.load(Ordering::Relaxed)));
                let c = Int64Array::from_value(0, rows.len());
                Ok(RecordBatch::try_from_iter([("a", Arc::new(a) as ArrayRef), ("c", Arc::new(c))]).unwrap())
            };
            let key = millpond_sql::extend::TableKey { unique: None, found_by: None };
            let views = Views::new().table_as("t", convert(Vec::new(), Vec::new())?.schema(), key, &table, convert);
            views
                .untyped("v", sql)?
                .changing()?
                .weighted()?
                .flat_map(|chunk| chunk.weights)
                .sink("out", Collection::new().sink());
            Ok(())
        });
        pond.feed("t", [put(1, "x", 1)].map(json)).tick().stop_gracefully().unwrap();
        factor.store(2, Ordering::Relaxed);
        assert_contains(pond.feed("t", [json((1, None::<Item>))]).try_tick().unwrap_err(), "has never entered it");
        assert_eq!(pond.output("out"), [1]);
    }
}

#[test]
fn a_sum_of_running_totals_is_refused() {
    let opened = millpond::StreamingContext::builder("refused").open(|graph| {
        let totals = fed(graph, "s").fold_state("totals", 0_i64, |total, _| total + 1);
        let orders = totals.map(|(card, cents)| Order { card: card.to_string(), cents });
        let view = Views::new().stream("s", orders)?.view::<Option<i64>>("v", "select sum(cents) from s")?;
        view.weighted()?.sink("out", Collection::new().sink());
        Ok(())
    });
    assert_contains(opened.unwrap_err(), "as_events");
}

/// A row of a generation, whose key is `a`. Without a row, all earlier generations leave.
struct Captured(Edit);

impl TableChange for Captured {
    type Row = Item;

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, Item>>, BoxError> {
        let generation = self.0.0 as u64;
        Ok(Some(match self.0.1 {
            Some(row) => {
                TableEdit::Row { key: serde_json::from_value(row.a.into())?, generation, edit: RowEdit::Put(row) }
            }
            None => TableEdit::RemoveOlder(generation),
        }))
    }
}

#[test]
fn a_truncation_removes_all_earlier_rows() {
    let mut pond = TestPond::new(|graph| {
        let table = fed(graph, "t").map(Captured).as_table(|row| row.a.unwrap());
        let changes = Views::new()
            .table("t", &table)?
            .untyped("v", "select c, max(a) from t group by c")?
            .changing()?
            .weighted()?;
        changes
            .flat_map(|chunk| lines(&chunk.rows).into_iter().zip(chunk.weights))
            .sink("v-out", Collection::new().sink());
        Ok(())
    });
    pond.crash_after_each_batch().feed("t", [put(0, "x", 1), put(0, "x", 2), put(0, "y", 3)].map(json)).tick();
    assert_eq!(rows(&mut pond, "v"), ["x 2", "y 3"]);
    pond.feed("t", [put(0, "z", 4), (1, None), put(1, "x", 1)].map(json)).tick();
    assert_eq!(rows(&mut pond, "v"), ["x 1"]);
}

#[test]
fn a_null_in_a_struct_or_a_list_sorts_above_all_values() {
    let mut program =
        program(&["select c from t order by (a, key) limit 1", "select m[2] from (select max([a, key]) m from t)"]);
    program.feed("t", &[put(1, "x", 9), put(2, "y", None), put(3, "z", 100)]).expect(&["x", "2"]);
    program.feed("t", &[(1, None), (2, None)]).expect(&["z", "3"]);
}

#[test]
fn integers_of_each_length_keep_their_values_and_their_order() {
    let mut program = program(&["select min(a), max(a), sum(a) from t"]);
    for a in (0..63).filter(|bit| matches!(bit % 8, 0 | 7)).map(|bit| 1_i64 << bit).chain([i64::MAX]) {
        program.feed("t", &[put(1, "x", a), put(2, "x", !a), put(3, "x", -a), put(4, "x", a - 1)]);
        program.expect(&[&format!("{} {a} -2", !a)]);
    }
}

#[test]
fn the_changes_of_a_batch_have_each_row_once() {
    let ranked = "from s qualify row_number() over (partition by c order by a desc)";
    for (sql, expected) in [
        ("select c, max(a) from s group by c".to_owned(), &[("x 1", -1), ("x 2", 1), ("y 2", -1), ("y 3", 1)][..]),
        ("select max(a) from s group by c".to_owned(), &[("1", -1), ("3", 1)]),
        (format!("select c, a {ranked} = 1"), &[("x 1", -1), ("x 2", 1), ("y 2", -1), ("y 3", 1)]),
        (format!("select a {ranked} = 1"), &[("1", -1), ("3", 1)]),
        (format!("select c, a {ranked} <= 2"), &[("x 2", 1), ("y 3", 1)]),
    ] {
        let mut program = Program::new(&[view("v", Form::Weighted, &sql)], |builder| builder);
        let mut changes_after = |edits: &[Edit]| program.feed("s", edits).pond.tick().output(&sink("v", "out")).values;
        let earlier = changes_after(&[put(0, "x", 1), put(0, "y", 2)]).len();
        let changes = changes_after(&[put(0, "x", 2), put(0, "y", 3)]).split_off(earlier);
        let mut changes: Vec<(String, i64)> = serde_json::from_value(changes.into()).unwrap();
        changes.sort();
        assert_eq!(Vec::from_iter(changes.iter().map(|(row, weight)| (&**row, *weight))), expected, "{sql}");
    }
}
