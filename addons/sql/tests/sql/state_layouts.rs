//! Collections, windows and tables show the values of the program, however they are stored.

use millpond::collections::{List, Map, SortedMap};
use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond::{Result, StateBackend};
use millpond_sql::{Format, StateTables};
use millpond_testkit::{Collection, TestPond};
use serde::{Deserialize, Serialize};

use crate::assert_contains;
use crate::state::{count, text};

/// An even number skips `odd`, which puts the whole stored row into the second codec.
#[derive(Clone, Serialize, Deserialize)]
struct Amount {
    n: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    odd: Option<bool>,
}

fn amount(n: u64) -> Amount {
    Amount { n, odd: (n % 2 == 1).then_some(true) }
}

fn add(one: Amount, other: Amount) -> Amount {
    amount(one.n + other.n)
}

fn pair(word: String) -> (String, Amount) {
    (word[..1].into(), amount(word[1..].parse().unwrap()))
}

pub(crate) fn end<T: Send + 'static>(stream: DStream<'_, T>) -> DStream<'_, String> {
    stream.flat_map(|_| None)
}

pub(crate) fn started(
    pipeline: impl for<'g> Fn(DStream<'g, String>) -> Vec<DStream<'g, String>> + 'static,
) -> TestPond {
    let whole = move |graph: &Graph<'_>| -> Result<()> {
        graph
            .union(pipeline(graph.source("words", FileSource::directory("unused"))))
            .sink("out", Collection::new().sink());
        Ok(())
    };
    TestPond::with(whole, |builder| {
        builder.state_backend(StateBackend::Memory).checkpoint_interval(seconds(1)).partitions(2)
    })
}

/// Compares results as CSV, with a space between the lines.
pub(crate) fn assert_answers(pond: &TestPond, cases: &[(&str, &str)]) {
    let tables = StateTables::new(pond.directory()).unwrap();
    let wrong = cases.iter().filter_map(|(sql, wanted)| {
        let found =
            text(&tables, Format::Csv, sql).unwrap_or_else(|error| error.to_string()).trim_end().replace('\n', " ");
        (found != *wanted).then(|| format!("{sql}\n  gives {found}\n    not {wanted}\n"))
    });
    let wrong = String::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn collections_have_a_row_for_each_entry() {
    let mut pond = started(|words| {
        let pairs = words.map(pair);
        let prepend = |_, _: &String, value, list: &mut List<Amount>| {
            list.insert(0, value);
            None
        };
        vec![
            pairs
                .clone()
                .map_with_collection("seen", |_, _, value, map: &mut Map<Amount, u8>| map.insert(value, 1).and(None)),
            pairs.clone().map_with_collection("sorted", |_, _, value, map: &mut SortedMap<u64, Amount>| {
                map.insert_until(value.n, value, 9_000_000_000_000_u64).and(None)
            }),
            pairs.clone().map_with_collection("secret", prepend).hidden(),
            pairs.clone().filter(|_| false).map_with_collection("empty", prepend),
            pairs.map_with_collection("list", prepend),
        ]
    });
    count(&mut pond, &(String::from_iter((0..2000).map(|n| format!("a{n} "))) + "b7"));
    assert_answers(
        &pond,
        &[
            ("select * from seen order by key", "key,entries a,2000 b,1"),
            (r#"select * from "seen/entries" where key = 'b'"#, "key,entry_n,entry_odd,value,until_ms b,7,true,1,"),
            (r#"select sum(entry_n) s from "seen/entries" where key = 'a'"#, "s 1999000"),
            (r#"select * from "sorted/entries" where key = 'b'"#, "key,entry,n,odd,until_ms b,7,7,true,9000000000000"),
            (r#"select count(*) c from "sorted/pages" where entry = n"#, "c 2001"),
            (r#"select count(*) c from "list/entries" where position + n = 1999"#, "c 2000"),
            (r#"select * from "empty/entries""#, "key,position,n,odd,until_ms"),
        ],
    );
    let tables = StateTables::new(pond.directory()).unwrap();
    assert_contains(tables.query(r#"select * from "secret/entries""#).unwrap_err(), "not found");
}

#[test]
fn tables_and_windows_over_batch_time_show_their_values() {
    let mut pond = started(|words| {
        let pairs = words.map(pair);
        let table = pairs.clone().map_values(|value| (value.n > 0).then_some(value)).to_table("newest");
        let subtract = |one: Amount, other: Amount| amount(one.n - other.n);
        vec![
            end(table.group_by(|_, row| (row.n % 2, row.n)).sum("sums").updates()),
            end(pairs.clone().reduce_by_key_and_window_incremental("inverse", add, subtract, seconds(3), seconds(1))),
            end(pairs.reduce_by_key_and_window("recent", add, seconds(3), seconds(1))),
        ]
    });
    for words in ["a1 b1", "a2", "a4", "a9 b0"] {
        count(&mut pond, words);
    }
    assert_answers(
        &pond,
        &[
            ("select * from newest", "key,n,odd a,9,true"),
            ("select * from sums", "key,value 1,9"),
            ("select key, n from inverse order by 1", "key,n a,15 b,0"),
            (r#"select key, sum(n) s from "recent/parts" group by 1 order by 1"#, "key,s a,15 b,0"),
            ("select coalesce(front['n'], 0) + coalesce(back['n'], 0) s from recent where key = 'a'", "s 15"),
            (r#"select count(*) c from (select unnest(value) from "inverse/panes" where key = batch_time())"#, "c 2"),
        ],
    );
}

#[test]
fn operators_over_event_time_have_a_row_for_each_window_or_record() {
    fn over<T: Send + 'static>(events: EventStream<'_, T>) -> DStream<'_, String> {
        end(events.into_stream())
    }
    let mut pond = started(|words| {
        let watermarks = Watermarks::bounded_out_of_orderness(seconds(1)).stand_still();
        let rows = words.graph().source("rows", FileSource::directory("unused")).map(pair).into_table("prices");
        let prices = rows.versioned(seconds(0)).valid_from(|row| row.n);
        let all = words.event_time("time", |word| word[1..].parse().unwrap(), watermarks).map(pair);
        let (events, ten) = (|| all.clone(), milliseconds(10));
        vec![
            over(events().tumbling(ten).reduce("tumbling", add)),
            over(events().sliding(ten * 2, ten).reduce("sliding", add)),
            over(events().session(ten / 2).reduce("sessions", add)),
            over(events().tumbling(ten).early_results().reduce("early", add)),
            over(events().tumbling(ten).group("grouped")),
            over(events().left_join_table(&prices)),
            over(events().in_time_order("ordered")),
            over(events().drop_duplicates_within("once", |(_, value)| value.n, ten)),
            over(events().join_between("joined", events(), ten, ten)),
            over(events().map_with_state("last", |_, _, value, state: &mut State<'_, Amount>| {
                value.map(|value| state.update(value))
            })),
            over(events().map_with_collection("list", |_, _, value, list: &mut List<Amount>| {
                list.push(value);
                None::<()>
            })),
        ]
    });
    pond.feed("rows", ["a1500"]);
    // The watermark gets to 1,011, and the 100 records of `b` continue in pages.
    count(&mut pond, &(String::from_iter((0..100).map(|n| format!("b{} ", 1021 + n * 10))) + "a1002 a1014 a1016"));
    let of_a = |table| format!("select * exclude (key, odd) from {table} where key = 'a'");
    assert_answers(
        &pond,
        &[
            (&of_a("tumbling"), "start_ms,end_ms,n 1010,1020,2030"),
            (&of_a("early"), "start_ms,end_ms,n 1010,1020,2030"),
            (&of_a("sliding"), "start_ms,end_ms,n,pane_ms 1000,1020,1002,1000 1000,1020,2030,1010 1010,1030,2030,1010"),
            (&of_a("sessions"), "start_ms,end_ms,n 1014,1021,2030"),
            (&of_a("ordered"), "time_ms,n 1014,1014 1016,1016"),
            (r#"select time_ms, value['n'] n from "time.prices""#, "time_ms,n 1500,1500"),
            ("select * from last", "key,n,odd a,1002,"),
            ("select * from list", "key,position,n,odd,until_ms a,0,1002,,"),
            ("select * from once where key = 1014", "key,time_ms 1014,1014"),
        ],
    );
    for table in [
        "tumbling",
        "sessions",
        "early",
        "grouped",
        "ordered",
        "joined/left",
        "joined/right",
        "last/waiting",
        "time.prices/waiting",
        "list/waiting",
    ] {
        assert_answers(
            &pond,
            &[(&format!(r#"select count(*) c, sum(n) s from "{table}" where key = 'b'"#), "c,s 100,151600")],
        );
    }
}
