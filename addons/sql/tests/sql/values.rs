//! Decimals, hash maps, tagged enums and skipped fields, in records and in stored state.

use std::collections::HashMap;

use millpond::prelude::*;
use millpond_sql::{Format, Sql, StateTables};
use millpond_testkit::{Collection, TestPond};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::state::{count, text};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Paid { amount: Decimal },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Account {
    balance: Option<Decimal>,
    fees: HashMap<u8, u8>,
    last: Option<Event>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    closed: bool,
}

#[derive(Clone, Serialize, Deserialize)]
struct Terms {
    words: u64,
    #[serde(default = "usual_days", skip_serializing_if = "is_usual")]
    days: u8,
}

fn usual_days() -> u8 {
    14
}

fn is_usual(days: &u8) -> bool {
    *days == usual_days()
}

/// Without a balance, it is stored in bincode.
fn account(balance: &str) -> Account {
    let balance = balance.parse().ok();
    let fees = (0..3).filter(|_| balance.is_some()).zip(5..).collect();
    Account { balance, fees, last: balance.map(|amount| Event::Paid { amount }), closed: balance.is_none() }
}

#[test]
fn records_of_both_codecs_pass_through_a_query() {
    let accounts = ["none", "0.10", "12345678901234567.21"].map(account);
    let rdd = BatchContext::new().parallelize(accounts.clone(), 1);
    assert_eq!(rdd.clone().sql::<Account>("select * from batch").unwrap().collect().unwrap(), accounts);
    let total = rdd.sql::<Decimal>("select sum(cast(balance as decimal(20, 2))) from batch where not closed");
    assert_eq!(total.unwrap().collect().unwrap(), [Decimal::new(1_234_567_890_123_456_731, 2)]);
}

#[test]
fn states_of_both_codecs_are_rows_of_one_table() {
    fn pipeline(graph: &Graph<'_>) -> millpond::Result<()> {
        let words = graph.source("words", FileSource::directory("unused")).map(|word| (word, 1_u64));
        let terms = words.clone().update_active_by_key("terms", |ones, _| Some(Terms { words: ones.sum(), days: 14 }));
        terms.map(drop).sink("terms-out", Collection::new().sink());
        let accounts = words.map_with_state("accounts", |_, word, _, state: &mut State<'_, Account>| {
            state.update(account(word));
            None::<(String, u64)>
        });
        accounts.timeout(minutes(10)).sink("out", Collection::new().sink());
        Ok(())
    }
    let mut pond = TestPond::with(pipeline, |builder| builder.checkpoint_interval(seconds(1)));
    count(&mut pond, "none 0.10");
    let sql = "select balance, cardinality(fees) n, last, closed from accounts where updated_ms > 0 order by key";
    let rows = text(&StateTables::new(pond.directory()).unwrap(), Format::Csv, sql).unwrap();
    assert_eq!(
        Vec::from_iter(rows.lines().skip(1)),
        [r#"0.10,3,"{""type"":""Paid"",""amount"":""0.10""}",false"#, ",0,,true"]
    );
    let tables = StateTables::new(pond.directory()).unwrap();
    assert_eq!(text(&tables, Format::Csv, "select sum(words) n from terms").unwrap().trim(), "n\n2");
    let refusal = format!("{:?}", text(&tables, Format::Csv, "select words from terms where days = 14"));
    assert!(refusal.contains("Leave column `days` out"), "{refusal}");
}

#[test]
fn the_panes_of_windows_are_tables() {
    fn pipeline(graph: &Graph<'_>) -> millpond::Result<()> {
        let (words, length, slide) = (graph.source("words", FileSource::directory("unused")), seconds(9), seconds(1));
        let pairs = || words.clone().map(|word| (word, 1_u64));
        let windows = [
            words.clone().map(|word| account(&word)).window("recent", length, slide).map(drop),
            words.clone().map(drop).window("units", length, slide),
            pairs().reduce_by_key_and_window("counts", |a, b| a + b, length, slide).map(drop),
            pairs().reduce_by_key_and_window("secret", |a, b| a + b, length, slide).hidden().map(drop),
        ];
        graph.union(windows).sink("out", Collection::new().sink());
        Ok(())
    }
    let mut pond = TestPond::with(pipeline, |builder| builder.checkpoint_interval(seconds(1)));
    let [first, second] = ["none", "0.10"].map(|word| count(&mut pond, word).as_ms());
    let tables = StateTables::new(pond.directory()).unwrap();
    let rows = |columns: &str, window: &str| {
        let sql = format!(r#"select {columns} from (select key, unnest(value) r from "{window}/panes") order by 1"#);
        text(&tables, Format::Csv, &sql)
    };
    let accounts = rows("key, r['balance'] b, r['closed'] c", "recent").unwrap();
    assert_eq!(accounts, format!("key,b,c\n{first},,true\n{second},0.10,false\n"));
    assert_eq!(rows("distinct r['_1'] word", "counts").unwrap(), "word\n0.10\nnone\n");
    assert_eq!(rows("count(*) n", "units").unwrap(), "n\n2\n");
    crate::assert_contains(rows("key", "secret").unwrap_err(), "not found");
}
