//! State has columns of the types that its program means, in Python and in Rust.

use std::collections::BTreeMap;

use chrono::{DateTime, NaiveDate, Utc};
use millpond::Datum;
use millpond::collections::SortedMap;
use millpond::datum::{Token, Writer};
use millpond::prelude::*;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::state::count;
use crate::state_layouts::{assert_answers, end, started};

fn of(head: Token<'_>, parts: &[Datum]) -> Datum {
    let mut writer = Writer::default();
    writer.token(head);
    parts.iter().for_each(|part| writer.datum(part));
    writer.finish()
}

fn object(class: &str, text: &str) -> Datum {
    of(Token::Record(class), &[text.into()])
}

fn json(text: &str) -> Datum {
    serde_json::from_str(text).unwrap()
}

#[test]
fn the_values_of_python_have_their_types() {
    let mut pond = started(|words| {
        let pairs = |values: Vec<Datum>| {
            words.clone().flat_map(move |_| ["a", "b", "c"].map(Datum::from).into_iter().zip(values.clone()))
        };
        let keep = |name, values| pairs(values).update_active_by_key(name, |new, _| new.into_iter().last());
        let card =
            |spent: i64, last| of(Token::Record("shop:Card\0spent\0last"), &[spent.into(), object("datetime", last)]);
        let detailed =
            of(Token::Record("detailed\0details\0value"), &[json("{}"), card(100, "2026-03-01T08:30:00+00:00")]);
        let declared = "Card(spent: int, last: None | datetime) with defaults for [Card.last]";
        let states = [
            keep("totals", vec![9.into(), 100.into(), Datum::default()]),
            keep("floats", vec![9.into(), 10.5.into()]),
            keep("money", vec![object("decimal", "9.50"), object("decimal", "1E+2"), 3.into()]),
            keep("huge", vec![object("int", "100000000000000000000"), 9.into()]),
            keep("cards", vec![card(9, "2026-03-01T09:00:00+01:00[Europe/Berlin]"), detailed, Datum::default()]),
            keep("empty", vec![]).declared_type(declared),
            keep("unknown", vec![]),
            keep("typed", vec![json(r#"{"spent": 4}"#)]).declared_type(declared),
            keep("dicts", vec![json(r#"{"n": 4}"#), "text".into()]),
            keep("mixed", vec![1.into(), "text".into()]),
            keep("pairs", vec![Datum::pair(&object("date", "2026-03-01"), &json("[1, null]"))]),
            keep("lists", vec![Datum::pair(&1.into(), &2.into()), of(Token::Tuple(1), &[10.into()]), json("[]")]),
            pairs(vec![7.into()]).reduce_by_key_and_window("recent", |one, _| one, seconds(3), seconds(1)),
            pairs(vec![7.into()])
                .map_with_collection("map", |_, _, value, map: &mut SortedMap<Vec<u8>, (Datum, Datum)>| {
                    map.insert(vec![1], ("tea".into(), value))
                }),
        ];
        states.map(end).into()
    });
    count(&mut pond, "go");
    assert_answers(
        &pond,
        &[
            ("select value from totals where key = 'a'", "value 9"),
            ("select max(value) m, sum(value) s, min(cast(value as bigint)) c from totals", "m,s,c 100,109,9"),
            ("select max(value) m from floats", "m 10.5"),
            ("select * from money order by value", "key,value c,3.00 a,9.50 b,100.00"),
            ("select sum(value) s from huge", "s 100000000000000000009"),
            (
                "select spent, last from cards order by last",
                "spent,last 9,2026-03-01T08:00:00Z 100,2026-03-01T08:30:00Z ,",
            ),
            ("select value ->> 'spent' as s from cards where key = 'b'", "s 100"),
            ("select * from empty where key = 'a' and spent > 1", "key,spent,last,value"),
            (
                "select sum(value) s, avg(value) a, max(value) m, count(*) c from unknown where key like 'a%'",
                "s,a,m,c ,,,0",
            ),
            ("select spent + 1 as s from typed", "s 5"),
            ("select key from dicts where value ->> 'n' = '4'", "key a"),
            ("select key from mixed where value = 'text'", "key b"),
            ("select date_part('month', value_1) m, value_2[1] e from pairs", "m,e 3,1"),
            ("select sum(n) s from (select unnest(value) n from lists)", "s 13"),
            ("select key, coalesce(front, back) + 1 as v from recent", "key,v a,8"),
            (r#"select value[1]['_1'] k from "recent/panes""#, "k a"),
            (r#"select * from "map/entries""#, "key,entry,value,until_ms a,tea,7,"),
        ],
    );
}

#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    price: Decimal,
    sold: DateTime<Utc>,
    days: BTreeMap<NaiveDate, Decimal>,
}

#[test]
fn decimals_times_and_ids_of_rust_compare_as_their_values() {
    let mut pond = started(|words| {
        let sales =
            words.flat_map(|_| [(10, "9.50", "08:00:00"), (11, "100.00", "08:00:00.500")]).map(|(id, price, time)| {
                let (price, sold): (_, DateTime<Utc>) =
                    (price.parse().unwrap(), format!("2026-03-01T{time}Z").parse().unwrap());
                (Uuid::from_u128(id), Sale { price, sold, days: [(sold.date_naive(), price)].into() })
            });
        let note =
            |_, _: &Uuid, sale: Sale, map: &mut SortedMap<DateTime<Utc>, Decimal>| map.insert(sale.sold, sale.price);
        vec![
            end(sales.clone().map(|(_, sale)| (sale.price, sale.sold)).into_table("times").updates()),
            end(sales.clone().map_values(|_| seconds(90)).into_table("lengths").updates()),
            end(sales.clone().map_with_collection("history", note)),
            end(sales.update_active_by_key("sales", |new, _| new.into_iter().last())),
        ]
    });
    count(&mut pond, "go");
    // A start must accept the note about these types, and keep it.
    pond.stop_gracefully().unwrap();
    pond.start().unwrap();
    count(&mut pond, "go");
    let id = Uuid::from_u128(10);
    assert_answers(
        &pond,
        &[
            ("select max(price) p, max(sold) s from sales", "p,s 100.00,2026-03-01T08:00:00.500Z"),
            ("select price from sales where price > 2 order by price desc", "price 100.00 9.50"),
            ("select sum(price) s, [avg(price)] a from sales", r#"s,a 109.5,"[""54.75""]""#),
            ("select count(*) c from sales where sold between '2026-03-01 00:00:00' and '2026-03-01 23:59:59'", "c 2"),
            (
                &format!("select key, days from sales where key = '{id:X}'"),
                &format!(r#"key,days {id},"{{""2026-03-01"":""9.50""}}""#),
            ),
            ("select min(secs) / 100 as q, min(secs) - sum(secs) as d from lengths", "q,d 0,-90"),
            ("select key from times order by value desc", "key 100 9.5"),
            ("select price, unnest([1]) n from sales order by 1", "price,n 9.50,1 100.00,1"),
            ("select max(secs) s from lengths where value > interval '1 minute'", "s 90"),
            (r#"select value from "history/entries" order by entry desc limit 1"#, "value 100.00"),
            (
                "select sum(cast(price as decimal(20, 2))) s, min(cast(sold as timestamp)) t from sales",
                "s,t 109.50,2026-03-01T08:00:00",
            ),
            ("select count(*) c from sales where sold like '2026-03-01T%'", "c 2"),
        ],
    );
    let tables = millpond_sql::StateTables::new(pond.directory()).unwrap();
    let sql = "select key, price, cast(sold as timestamp) t, row_number() over () - 1 as n from sales";
    let [planned, found] = [tables.plan(sql).unwrap().schema().inner().clone(), tables.query(sql).unwrap().schema()]
        .map(|schema| Vec::from_iter(schema.fields().iter().map(|field| field.data_type().clone())));
    assert_eq!(planned, found);
}
