//! Views that are started, edited, renamed and removed.

use std::cell::Cell;
use std::rc::Rc;

use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond::{Builder, ErrorKind, Result};
use millpond_sql::Views;
use millpond_testkit::{Collection, TestPond, compare_schedules, json};

use super::program::Form::{Orders, Stream, TableIfKeyed, Weighted};
use super::program::{Definition, Edit, Form, INPUTS, Item, Program, describe, event, fed, put, view};
use crate::{Order, assert_contains, orders};

const SUMS: &str = "select c as card, sum(a) as cents from t where a > 0 and b = 0 group by c";
const JOINED: &str =
    "select t.c as card, sum(t.a * u.a) as cents from t join u on t.c = u.c and t.b = u.b group by t.c";
const WINDOWS: &str = "select c, count(*) from tumble(e, ts, interval '10 seconds') group by c, window_end";

fn settings(builder: Builder) -> Builder {
    builder.checkpoint_interval(minutes(600))
}

/// Stops the program, and starts it with other views.
fn deploy(program: &mut Program, views: &[Definition], settings: impl Fn(Builder) -> Builder + 'static) -> Result<()> {
    program.pond.stop_gracefully()?;
    program.views.replace(views.to_vec());
    program.pond.restart_with(settings)
}

/// Returns a row as of the last commit, which served state follows by a moment.
fn served(pond: &mut millpond_testkit::TestPond, view: &str, card: &str) -> Option<Order> {
    let running = pond.running().unwrap();
    let (committed, rows) = (running.progress().committed, running.state::<String, Order>(view).unwrap());
    let current = || Ok(Some(rows.get_many([card]).unwrap()).filter(|row| row.batch() >= committed));
    millpond_chaos::wait_until(minutes(1), "the served batch", current).unwrap().into_inner().remove(0)
}

#[test]
fn a_view_is_served_mirrored_and_read_by_another_and_is_silent_without_changes() {
    let best = view("best", Orders, "select card, cents from sums order by cents desc limit 1");
    let total = view("total", Weighted, "select sum(cents) from sums");
    let mut program = Program::new(&[view("sums", Orders, SUMS), best, total], settings);
    program.feed("t", &[put(1, "x", 1), put(2, "x", 5), put(3, "y", 3)]).expect(&["x 6, y 3", "x 6", "9"]);
    program.feed("t", &[(2, None)]).expect(&["x 1, y 3", "y 3", "4"]);
    let [x, y] = [("x", 6), ("y", 3)].map(|order| orders(&[order]).pop());
    assert_eq!(program.pond.output("best-copy"), [("x", &x), ("x", &None), ("y", &y)]);

    let sinks = ["sums-copy", "best-copy", "total-out"];
    let before = sinks.map(|sink| program.pond.output(sink).values);
    program.pond.tick().crash().clock().advance(minutes(24 * 60));
    program.feed("t", &[(1, None), put(4, "x", 1)]).pond.tick().tick();
    assert_eq!(sinks.map(|sink| program.pond.output(sink).values), before);
    assert_eq!(["x", "y"].map(|card| served(&mut program.pond, "best", card)), [None, y]);
}

#[test]
fn a_backlog_has_the_results_of_a_live_run() {
    fn pipeline(graph: &Graph<'_>) -> Result<()> {
        let views = [view("joined", Orders, JOINED), view("v", Stream, WINDOWS)];
        describe(INPUTS.map(|name| fed(graph, name)), &views)?.remove(1).sink("windows", Collection::new().sink());
        Ok(())
    }
    let edits = [("t", put(1, "x", 2)), ("u", put(1, "x", 3)), ("t", put(2, "y", 4)), ("u", put(1, "y", 5))];
    let input = edits.into_iter().chain([100, 111, 109, 125].map(|second| ("e", event(second, "x"))));
    let results = compare_schedules(pipeline, settings, input.map(|(source, edit)| (source, json(edit)))).unwrap();
    assert_eq!(results["joined-copy"], [("y", orders(&[("y", 20)]).pop())]);
    assert_eq!(results["windows"], [("x 2", 1), ("x 1", 1)]);
}

#[test]
fn late_records_can_be_split_off_before_a_view() {
    fn pipeline(graph: &Graph<'_>) -> Result<()> {
        let time = |edit: &Edit| edit.1.as_ref().unwrap().ts.timestamp_millis() as u64;
        let events = fed(graph, "e").event_time("time", time, Watermarks::bounded_out_of_orderness(seconds(1)));
        let (events, late) = events.in_time_order("ordered").split_late::<Edit>();
        late.map(move |late| time(&late.record)).sink("late", Collection::new().sink());
        let counts =
            Views::new().events("e", events.map(|edit| edit.1.unwrap()))?.view::<(String, i64)>("v", WINDOWS)?;
        counts.stream()?.sink("out", Collection::new().sink());
        Ok(())
    }
    let mut pond = TestPond::with(pipeline, settings);
    let batches = [[100, 112], [105, 113], [119, 125]].map(|batch| batch.map(|second| json(event(second, "x"))));
    assert_eq!(pond.input("e", batches).run("out"), [vec![("x", 1)], vec![], vec![("x", 3)]]);
    assert_eq!(pond.output("late"), [105_000]);
}

/// Gives each input one more record.
fn step(program: &mut Program, number: i64) -> &mut Program {
    let row = [put(number, "x", number)];
    program.feed("s", &row).feed("t", &row).feed("u", &row).feed("e", &[event(90 + 15 * number, "x")])
}

/// Calls `check` with a program that has had one `step`, and was stopped or has crashed.
fn after_each_end(form: Form, sql: &str, check: impl Fn(&mut Program, bool)) {
    for has_crashed in [false, true] {
        let mut program = Program::new(&[view("v", form, sql)], settings);
        step(&mut program, 1).pond.tick();
        if !has_crashed {
            program.pond.stop_gracefully().unwrap();
        }
        program.pond.crash();
        check(&mut program, has_crashed);
    }
}

fn start_with(program: &mut Program, sql: &str) -> Result<()> {
    program.views.borrow_mut()[0].sql = sql.into();
    program.pond.start()
}

#[test]
fn an_edit_without_another_meaning_keeps_the_state() {
    for (before, after, expected) in [
        (
            SUMS,
            "-- Turnover\nSELECT c AS card,\n  SUM((a)) cents FROM t /* all */ WHERE a>0 AND b=0 GROUP BY 1;",
            "x 3",
        ),
        (SUMS, "select sum(o.a) as cents, o.c as card from t o where b = 0 and a > 0 group by o.c", "x 3"),
        (
            JOINED,
            "select z.c as card, sum(z.a * y.a) as cents from t z join u y on y.b = z.b and z.c = y.c group by z.c",
            "x 9",
        ),
        ("select max(c) as card, sum(a) as cents from s", "select sum(a) as cents, max(c) as card from s", "x 3"),
        (
            "select c as card, a as cents from t where a in (select a from u) and b = 0 order by a limit 1",
            "select a as cents, c as card from t where b = 0 and a in (select a from u) order by a limit 1",
            "x 1",
        ),
    ] {
        after_each_end(Orders, before, |program, _| {
            start_with(program, after).expect(after);
            step(program, 2).expect(&[expected]);
        });
    }
}

#[test]
fn a_stream_can_be_edited_after_its_last_state() {
    for (before, after, expected) in [
        (WINDOWS, &*(WINDOWS.replace("c, count(*)", "upper(c), count(*) + 6") + " having count(*) < 5"), "X 7"),
        ("select a from s where a > 1", "select a * 2, c from s where a > 1 and b = 0", "4 x"),
    ] {
        after_each_end(Stream, before, |program, _| {
            start_with(program, after).expect(after);
            step(program, 2).expect(&[expected]);
        });
    }
}

#[test]
fn any_other_edit_is_refused_and_the_old_query_continues() {
    let top = "select c, a from s order by a desc limit 1";
    for (form, sql, edits, expected) in [
        (
            Orders,
            SUMS,
            &[
                ("sum", "max"),
                ("(a)", "(distinct a)"),
                ("(a)", "(a) + 1"),
                ("> 0", "> 1"),
                ("and", "or"),
                ("m t", "m u"),
            ][..],
            "x 3",
        ),
        (
            Orders,
            JOINED,
            &[("join", "left join"), ("t.b = u.b", "t.a = u.a"), ("* u.a", "* t.a"), ("t.b = u.b", "t.b <= u.b")],
            "x 9",
        ),
        (Weighted, top, &[("desc", "asc"), ("1", "2"), ("1", "1 offset 1"), ("c, a", "a, c"), ("c, a", "c")], "x 2"),
        (
            Weighted,
            "select a from t where c like 'x%'",
            &[("like", "not like"), ("like", "ilike"), ("%", ""), ("a from", "-a as a from")],
            "1, 2",
        ),
        (
            Weighted,
            "select t.a from t join t o on t.a = o.b + 1 where t.a <= o.a",
            &[("select t", "select o"), ("t.a <= o.a", "o.a <= t.a")],
            "1, 1",
        ),
        (
            Weighted,
            "select a from t union all select a from t",
            &[(" all", ""), (" union all select a from t", "")],
            "1, 1, 2, 2",
        ),
        (
            Stream,
            WINDOWS,
            &[("10", "20"), ("group", "where a > 0 group"), ("count(*)", "sum(a)"), ("tumble", "session")],
            "x 1",
        ),
    ] {
        after_each_end(form, sql, |program, _| {
            for edited in edits.iter().map(|(old, new)| sql.replace(old, new)) {
                let error = start_with(program, &edited).expect_err(&edited);
                assert_contains(error, "removed(\"v\")");
            }
            start_with(program, sql).unwrap();
            step(program, 2).expect(&[expected]);
        });
    }
}

#[test]
fn a_migration_of_an_input_needs_a_new_name() {
    let release = Rc::new(Cell::new((false, "v")));
    let current = release.clone();
    let mut pond = TestPond::new(move |graph| {
        let ((migrates, name), table) = (current.get(), fed(graph, "t").to_table("rows"));
        let table =
            if migrates { table.schema(2, |old: Item| Item { a: old.a.map(|a| a * 100), ..old }) } else { table };
        let total =
            Views::new().table("t", &table)?.view::<Option<i64>>(name, "select sum(a) from t")?.table::<()>()?;
        total.updates().sink(&format!("{name}-out"), Collection::new().sink());
        Ok(())
    });
    pond.feed("t", [json(put(1, "x", 2))]).tick().stop_gracefully().unwrap();
    release.set((true, "v"));
    assert_contains(pond.start().unwrap_err(), "`v");
    release.set((true, "w"));
    pond.restart_with(|builder| builder.removed("v")).unwrap();
    assert_eq!(pond.tick().output("w-out"), [((), 200)]);
}

#[test]
fn a_view_is_renamed_replaced_and_removed() {
    let sql = "select s.c as card, sum(t.a) as cents from s join t using (c) group by s.c";
    let mut program = Program::new(&[view("v", Orders, sql)], settings);
    step(&mut program, 1).expect(&["x 1"]);
    let renamed = [view("renamed_v", Orders, sql)];
    assert_contains(deploy(&mut program, &renamed, settings).unwrap_err(), "call renamed");
    deploy(&mut program, &renamed, |builder| settings(builder).renamed("v", "renamed_v")).unwrap();
    step(&mut program, 2).expect(&["x 6"]);
    program.pond.crash().tick();
    let replacing = |name| move |builder| settings(builder).removed(name).accept_changed_program();
    deploy(&mut program, &[view("x", Orders, JOINED)], replacing("renamed_v")).unwrap();
    program.expect(&["x 9"]);
    // A name is free again after its removal.
    deploy(&mut program, &[view("renamed_v", Orders, SUMS)], replacing("x")).unwrap();
    assert_eq!(served(program.pond.tick(), "renamed_v", "x"), orders(&[("x", 3)]).pop());
}

#[test]
fn a_new_view_gets_all_rows_of_tables_and_the_new_records_of_streams() {
    after_each_end(Orders, SUMS, |program, crashes| {
        program.pond.start().unwrap();
        program.pond.stop_gracefully().unwrap();
        program.views.borrow_mut().extend([
            view("joined", Orders, JOINED),
            view("over", Weighted, "select cents + 10 from v"),
            view("both", TableIfKeyed, "select count(*), sum(joined.cents + v.cents) from joined join v using (card)"),
            view("plain", TableIfKeyed, "select key, c from t"),
            view("records", TableIfKeyed, "select count(*) from s"),
            view("mixed", Weighted, "select t.a, s.a as other from t left join s using (a)"),
        ]);
        assert_contains(program.pond.restart_with(settings).unwrap_err(), "`records`");
        program.pond.restart_with(|builder| settings(builder).accept_changed_program()).unwrap();
        if crashes {
            program.pond.crash_after_each_batch();
        }
        step(program, 2).expect(&["x 3", "x 9", "13", "1 12", "1 x, 2 x", "1", "1 null, 2 2"]);
        program.feed("t", &[(1, None)]).expect(&["x 2", "x 6", "12", "1 8", "2 x", "1", "2 2"]);
    });
}

fn refusal(describe: &dyn for<'g> Fn([DStream<'g, Edit>; 4]) -> Result<()>) -> String {
    let builder = StreamingContext::builder("refused").batch_interval(seconds(1));
    let opened = builder
        .open(|graph| describe(INPUTS.map(|name| graph.source(name, QueueSource::one_at_a_time(&Queue::new())))));
    let error = opened.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Configuration, "{error}");
    error.to_string()
}

#[test]
fn what_a_view_cannot_do_is_refused_by_name() {
    let cases = [
        ("select median(a) from t", "median"),
        ("select string_agg(c, ',') from t", "string_agg"),
        ("select lag(a) over (order by key) from t", "lag"),
        ("select sum(a) over () from t", "sum() over"),
        ("select row_number() over (order by a) from t", "<= 10"),
        ("select a, count(*) from t group by rollup (a)", "rollup"),
        ("select * from (values (1))", "values"),
        ("select * from range(3)", "range"),
        ("select batch_time() from t", "batch_time"),
        ("select a from t where ts < now()", "now"),
        ("select a from t where a in (select random() from u)", "random"),
        ("with recursive r as (select a from t union all select a from r) select * from r", "ecursive"),
        ("select t.a from t join u on t.a < u.a", "equality"),
        ("select t.a from t, u", "equality"),
        ("select (select max(a) from u where u.c = t.c) from t", "correlated"),
        ("select a from t limit 3", "order by"),
        ("select a from t order by a limit 10001", "10000"),
        ("select distinct case when a > 0 then interval '1 month' end from t", "nterval"),
        ("select a from tumble(t, ts, interval '1 hour')", "event_time"),
        ("select a from tumble(s, ts, interval '1 hour')", "event_time"),
        ("select a from tumble(e, ts, interval '2 months')", "months"),
        ("select a from tumble(e, ts, interval '0 seconds')", "a window needs"),
        ("select a from tumble(e, c, interval '1 hour')", "timestamp"),
        ("select a from tumble(e, ts)", "SIZE"),
        (
            "with w as (select window_start m from tumble(e, ts, interval '1 minute')) \
             select m from tumble(w, m, interval '1 hour')",
            "a bound of another",
        ),
        ("select a from hop(e, ts, interval '1 hour', interval '1 minute')", "slide"),
        ("select a from session(e, ts, interval '1 hour')", "group by"),
        ("select a from t except all select a from u", "except all"),
        ("select wrong from t", "wrong"),
        ("select count(*) from s", "`table` or `weighted`"),
        ("select s.a, e.b from s left join e using (c)", "`table` or `weighted`"),
    ];
    let errors =
        cases.map(|(sql, part)| (sql, part, refusal(&|inputs| describe(inputs, &[view("v", Stream, sql)]).map(drop))));
    let unclear =
        Vec::from_iter(errors.iter().filter(|(_, part, error)| !(error.contains(part) && error.contains("view `v`"))));
    assert!(unclear.is_empty(), "{unclear:#?}");
}

#[test]
fn endless_state_and_tables_without_a_fitting_key_are_refused() {
    for (sql, part) in [
        ("select s.c as card, count(*) as cents from s join s o using (a) group by s.c", "retain_forever(\"s\")"),
        ("select c as card, a as cents from s", "needs a key"),
        ("select c as card, count(*) as cents from s group by c, a", "needs a key"),
        ("select distinct c as card, a as cents from s", "its key"),
        ("select c as card from s group by c", "cents"),
    ] {
        let error = refusal(&|[s, ..]| {
            Views::new()
                .stream("s", s.map(|edit| edit.1.unwrap()))?
                .view::<Order>("v", sql)?
                .table::<String>()
                .map(drop)
        });
        assert_contains(error, part);
    }
}
