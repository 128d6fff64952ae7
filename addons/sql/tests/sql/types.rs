//! Money, times, ids, unsigned numbers, guards, nulls and names in queries over records.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, Utc};
use millpond::prelude::*;
use millpond::source::{Queue, QueueSource};
use millpond_sql::{Sql, Tables, ToRdd};
use millpond_testkit::{Collection, TestPond};
use rust_decimal::Decimal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use uuid::Uuid;

use crate::assert_contains;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Sale {
    shop: String,
    price: Decimal,
    sold: DateTime<Utc>,
    id: Uuid,
    cents: u64,
    refund: u64,
    tip: Option<i64>,
    took: Duration,
    terms: Option<Terms>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Terms {
    rates: Vec<Decimal>,
    signed: DateTime<FixedOffset>,
    ends: NaiveDateTime,
    opens: NaiveTime,
    fees: BTreeMap<NaiveDate, Decimal>,
    delay: TimeDelta,
    seen: SystemTime,
    buyer: Uuid,
    big: i128,
}

pub(crate) fn sales() -> Vec<Sale> {
    let sale = |shop: &str, price: &str, sold: &str, cents, refund, tip| Sale {
        shop: shop.into(),
        price: price.parse().unwrap(),
        sold: format!("2026-03-01T{sold}Z").parse().unwrap(),
        id: Uuid::from_u128(u128::from(cents)),
        cents,
        refund,
        tip,
        took: Duration::from_secs(cents * 70),
        terms: None,
    };
    let terms = json!({
        "rates": ["0.3333333333333333333333333333", "10.0", "-79228162514264337593543950335"],
        "signed": "2026-03-01T08:00:00.123456789+05:30", "ends": "9999-12-31T23:59:59", "opens": "09:30:00",
        "fees": {"2026-01-01": "1.50"}, "delay": [-2, 500_000_000], "big": 100, "buyer": Uuid::max(),
        "seen": {"secs_since_epoch": 86_400, "nanos_since_epoch": 0},
    });
    vec![
        Sale { terms: serde_json::from_value(terms).unwrap(), ..sale("a", "9.50", "08:00:00", 1100, 0, Some(1)) },
        sale("a", "100.00", "08:00:00.500", 1200, 100, None),
        sale("b", "2.50", "23:30:00", 1300, 4000, None),
    ]
}

fn run<U: DeserializeOwned + Send + 'static>(sql: &str) -> millpond::Result<Vec<U>> {
    let batch = BatchContext::builder().task_attempts(1).open()?;
    Tables::new().data_set("batch", &batch.parallelize(sales(), 1))?.dataframe(sql)?.to_rdd(&batch)?.collect()
}

/// Each line has a query with one column, or an expression, then `=>` and the sorted values, or `!` and a part of the error.
#[track_caller]
pub(crate) fn check(cases: &str) {
    let mut wrong = Vec::new();
    for (sql, expected) in cases.lines().map(|line| line.trim().split_once(" => ").unwrap()) {
        let sql = match sql.to_lowercase().split(' ').next() {
            Some("select" | "with") => sql.to_owned(),
            Some("where") => format!("select cents from batch {sql}"),
            _ => format!("select {sql} as x from batch"),
        };
        let found =
            run::<String>(&format!("select coalesce(cast(x as varchar), '-') from ({sql}) as result(x) order by 1"));
        match (found.map(|values| values.join(" ")), expected.strip_prefix("! ")) {
            (Ok(found), None) if found == expected || found.is_empty() && expected == "none" => {}
            (Err(error), Some(part)) if error.to_string().contains(part) => {}
            (found, _) => {
                wrong.push(format!("{sql}\n  is {}, not {expected}", found.unwrap_or_else(|error| error.to_string())))
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn decimals_times_and_ids_compare_as_values() {
    check(
        "max(price) => 100.00
        where price > 20 => 1200
        where price in (9.5, 100) or price = '2.5' => 1100 1200 1300
        where price * 20 > cents => 1200
        select count(distinct p) from (select price p from batch union all select 9.5) => 3
        select cents from batch where shop = 'a' order by sold desc limit 1 => 1200
        where sold between '2026-03-01 00:00:00' and '2026-03-01 12:00:00' => 1100 1200
        where sold > to_timestamp_seconds(1772352000) and sold < date '9999-12-31' => 1200 1300
        where sold in (select max(sold) from batch group by shop) => 1200 1300
        where id = '00000000-0000-0000-0000-00000000044C' => 1100
        where id = cast('0000000000000000000000000000044c' as uuid) => 1100
        select count(*) from batch a join batch b on cast(a.sold as timestamp) = b.sold join batch c on b.id = upper(c.id) => 3
        min(id) => 00000000-0000-0000-0000-00000000044c
        select count(distinct i) from (select id i from batch union all select shop from batch) => 5
        try_cast(shop as uuid) => - - -
        cast(shop as uuid) => ! is no UUID
        where took > interval '1 day' => 1300
        where sold + took > '2026-03-03' => 1300
        where terms.rates[2] > 9 and terms.big > 20 and terms.opens < '10:00' => 1100
        where terms.signed < sold and terms.ends > '9999-12-31' and terms.seen = '1970-01-02' => 1100
        where terms.delay < interval '0 seconds' and terms.buyer = 'FFFFFFFF-ffff-ffff-ffff-ffffffffffff' => 1100
        map_values(terms.fees)[1] * 2 => - - 3",
    );
}

#[test]
fn queries_for_the_stored_forms_keep_their_results() {
    check(
        "sum(cast(price as decimal(20, 2))) => 112.00
        cast(price as double) => 100.0 2.5 9.5
        concat(shop, price) || price => a100.00100.00 a9.509.50 b2.502.50
        select substr(sold, 1, 13) from batch group by substr(sold, 1, 13) => 2026-03-01T08 2026-03-01T23
        select left(sold, 7) from batch group by rollup(left(sold, 7)) => - 2026-03
        where sold like '%T23%' and length(price) = 4 => 1300
        min(cast(cast(sold as timestamp) as bigint)) => 1772352000000000000
        min(cast(tip as timestamp)) => 1970-01-01T00:00:01
        min(to_timestamp(sold)) => 2026-03-01T08:00:00
        min(to_unixtime(sold)) => 1772352000
        min(to_date(sold)) => 2026-03-01
        min(to_timestamp(sold, '%+')) => 2026-03-01T08:00:00
        min(cast(terms.signed as timestamp(9))) => 2026-03-01T02:30:00.123456789
        min(took['secs'] + took.nanos) => 77000
        coalesce(terms.ends, 'never') => 9999-12-31T23:59:59 never never
        coalesce(terms.rates[2], '0') => 0 0 10
        terms.fees['2026-01-01'] => - - 1.50
        where terms.fees['2026-01-01'] > 1 and array_has(terms.rates, '10.0') => 1100
        max(split_part(array_to_string(terms.rates, ','), ',', 2)) => 10.0
        where id = x'0000000000000000000000000000044c' => 1100
        min(1.0 / (tip + 2)) => 0.3333333333333333",
    );
}

#[test]
fn money_stays_exact() {
    check(
        "min(round(price * 1.19, 2)) => 2.98
        min(round(cast(price as decimal(20, 2)) * 1.19, 2)) => 2.98
        min(round(price * (1 + 19 / 100.0), 2)) => 2.98
        min(round(price * case when shop = 'b' then 1.19 else 1 end, 2)) => 2.98
        select round(price * rate, 2) from batch join (values ('b', 1.19)) r(shop, rate) using (shop) => 2.98
        where round(cast(price as decimal(20, 2)) * cast('1.19' as decimal(3, 2)), 2) > 3 => 1100 1200
        where cast(cast(price as decimal(20, 2)) as decimal(20, 0)) = 10 => 1100
        sum(cents * 1.19 * price) => 159103
        max(price * price * price * price * 1.19 * 1.07 * price) => 12733000000
        max(terms.rates[3] * terms.rates[2]) => -792281625142643375935439503350
        terms.rates[3] * terms.rates[3] => ! more than 38 digits
        -sum(price) / 6 => -18.6666666666666666666666666667
        round(avg(price * cents), 2) => 44566.67
        sum(price) over (order by cents rows 1 preceding) => 102.5 109.5 9.5
        min(price + 12345678901234567.21) => 12345678901234569.71
        min(trunc(price - 2.21, 2)) => 0.29
        min(floor(price) + ceil(price) + abs(-price) + price % 2) => 8
        where price + 0.1 in (select 9.6) or price + 0.1 = (select 2.6) => 1100 1300
        where price + 0.1 = any (select 9.6) => 1100
        select cents from (select cents, price + 0.1 p from batch) a join (select 9.6 p) b using (p) => 1100
        where array_has([price + 0.1], 9.6) => 1100
        min(round(price * (select 1.19), 2)) => 2.98
        lag(price, 1, 0.1) over (order by sold) => 0.1 100 9.5
        count(*) over (order by price range 8 preceding) => 1 1 2
        sum(distinct price) => 112
        approx_distinct(price) + approx_distinct(sold) + approx_distinct(id) => 9
        median(price) => 9.5
        round(stddev(price)) => 54.0
        max(power(price, 2) + sqrt(price)) => 10010.0
        min(coalesce(nullif(price, 2.5), 0.1) * 3) => 0.3
        min(price * cast(0.5 as double)) => 1.25
        select g from (select price * 1.5 g from batch) a where exists (select 1 from batch where price > a.g) => 14.25 3.75
        price / refund => ! Divide by zero",
    );
}

#[test]
fn times_keep_their_zones_and_reach_the_year_9999() {
    check(
        "extract(hour from cast(sold as timestamptz) at time zone 'Europe/Berlin') => 0 9 9
        max(cast(sold at time zone 'Europe/Berlin' as date)) => 2026-03-02
        max(cast(sold at time zone 'Europe/Berlin' as timestamp)) => 2026-03-02T00:30:00
        max(date_trunc('day', sold at time zone 'Europe/Berlin')) => 2026-03-02T00:00:00+01:00
        where sold at time zone 'Europe/Berlin' >= timestamp '2026-03-02 00:00:00' => 1300
        where sold = timestamp '2026-03-01 09:00:00' at time zone 'Europe/Berlin' => 1100
        select extract(hour from t at time zone 'Europe/Berlin') from (select to_timestamp_millis(0) t) => 1
        extract(hour from case when cents = 1300 then sold at time zone 'Europe/Berlin' else sold at time zone 'Asia/Tokyo' end) => 0 17 17
        select extract(hour from t) from (select max(sold) at time zone 'UTC' t from batch union all select max(sold) at time zone 'Asia/Tokyo' from batch) => 23 8
        max(sold at time zone 'Europe/Berlin' at time zone 'Asia/Tokyo') => 2026-03-02T00:30:00+09:00
        select t at time zone 'Asia/Tokyo' from (select max(sold) at time zone 'UTC' t from batch) => 2026-03-01T23:30:00+09:00
        select extract(hour from timestamp '2026-03-01 09:00:00' at time zone 'UTC' at time zone 'Asia/Tokyo') => 18
        max(coalesce(cast(null as timestamp) at time zone 'UTC', sold) at time zone 'Asia/Tokyo') => 2026-03-02T08:30:00+09:00
        select timestamp '2026-10-25 02:30:00' at time zone 'Europe/Berlin' => 2026-10-25T02:30:00+01:00
        select timestamp '2026-03-29 02:30:00' at time zone 'Europe/Berlin' => 2026-03-29T03:30:00+02:00
        where coalesce(date_trunc('day', sold at time zone 'Europe/Berlin') at time zone 'Europe/Berlin', sold at time zone 'Asia/Tokyo') = '2026-03-01T23:00:00Z' => 1300
        where sold > '2026-03-01 23:00' => 1300
        count(distinct sold) - count(distinct cast(sold as date)) => 2
        select cast('9999-12-31' as timestamp) => 9999-12-31T00:00:00
        select t from (values (timestamp '9999-12-31')) v(t) => 9999-12-31T00:00:00
        max(date_trunc('month', terms.ends)) => 9999-12-01T00:00:00
        max(date_trunc('year', cast(terms.ends as date))) => 9999-01-01T00:00:00
        max(date_bin(interval '1 day', terms.ends)) => 9999-12-31T00:00:00
        max(date_bin(interval '5 days', terms.ends, '1970-01-02')) => 9999-12-31T00:00:00
        max(date_bin(interval '3 months', terms.ends)) => 9999-10-01T00:00:00
        max(extract(year from terms.ends - interval '1 month')) => 9999
        count(*) over (order by sold range interval '1 hour' preceding) => 1 1 2
        where sold in (select to_timestamp_seconds(1772352000)) => 1100
        max(nullif(terms.ends, '9999-12-31 23:59:59')) => -
        max(greatest(sold, '2027-01-01')) => 2027-01-01T00:00:00Z
        max(date_bin(interval '1 hour', sold)) => 2026-03-01T23:00:00Z
        where cast(sold as date) = '2026-03-01' and extract(year from sold) = 2026 => 1100 1200 1300
        extract(epoch from max(sold) - min(sold)) => 55800.0
        max(to_char(sold, '%Y-%m')) => 2026-03
        to_char(sold, 'YYYY-MM') => ! Write a pattern such as",
    );
}

#[test]
fn what_a_query_passes_on_comes_back_unchanged() {
    for sql in [
        "select * from batch",
        "select * from batch where price > 1 order by sold limit 5",
        "select a.* from batch a join batch b on a.id = b.id and a.price = b.price order by cents",
        "select * from (select *, row_number() over (partition by id order by sold) n from batch) where n = 1 order by cents",
        "select * from batch where shop = 'a' union all select * from batch where shop = 'b'",
    ] {
        assert_eq!(json!(run::<Sale>(sql).expect(sql)), json!(sales()), "{sql}");
    }
    check(
        "select distinct price from batch => 100.00 2.50 9.50
        select max(terms.signed) from batch group by shop => - 2026-03-01T08:00:00.123456789+05:30
        lag(price) over (order by sold) => - 100.00 9.50",
    );
}

#[test]
fn computed_values_fill_their_types_or_are_refused_before_the_run() {
    type Row = (Decimal, DateTime<Utc>, NaiveDateTime, NaiveDate, Uuid, TimeDelta, Option<Terms>);
    let columns = [
        "price / 3 a",
        "cast(sold as timestamp) b",
        "sold at time zone 'Europe/Berlin' c",
        "cast(sold as date) d",
        "upper(id) e",
        "sold - terms.seen f",
        "case when tip > 0 then terms end g",
    ];
    let select = |columns: [&str; 7]| run::<Row>(&format!("select {} from batch limit 1", columns.join(", ")));
    let Sale { price, sold, id, mut terms, .. } = sales().remove(0);
    terms.as_mut().unwrap().signed -= TimeDelta::nanoseconds(789);
    let (local, age) = (sold.naive_utc() + TimeDelta::hours(1), TimeDelta::seconds(sold.timestamp() - 86_400));
    assert_eq!(select(columns).unwrap(), [(price / Decimal::from(3), sold, local, sold.date_naive(), id, age, terms)]);
    for (at, column, need) in
        [(0, "sqrt(2)", "a decimal"), (1, "price", "a timestamp"), (3, "date_trunc('day', sold)", "a date")]
    {
        let mut columns = columns;
        columns[at] = column;
        assert_contains(select(columns).unwrap_err(), &format!("the type needs {need}. Write cast("));
    }
}

#[test]
fn what_can_fail_sees_only_the_rows_that_reach_it() {
    check(
        "where refund > 0 and cents / refund > 1 => 1200
        where refund = 0 or cents / refund > 1 => 1100 1200
        where refund * 2 > 0 and cents / refund > 1 and cents / refund < 20 => 1200
        where tip > 0 and 100 / (refund - 100) < 0 => 1100
        where case when refund > 0 then cents / refund > 1 else false end => 1200
        where shop not in ('a') and cast(replace(shop, 'b', '1') as int) = 1 => 1300
        where refund > (select min(refund) from batch) and price / refund = 1 => 1200
        select cents from (select *, cents / refund r from batch where refund > 0) where r > 1 and r < 20 => 1200
        select a.cents from batch a join batch b on a.id = b.id where b.refund > 0 and a.cents / a.refund > 1 => 1200
        select a.cents from batch a join batch b on a.id = b.id and b.refund > 0 and a.cents / a.refund > 1 => 1200
        select a.cents from batch a left join batch b on a.id = b.id where a.refund > 0 and a.cents / a.refund > 1 => 1200
        select a.cents from batch a join batch b on a.id = b.id where a.shop = 'a' and b.refund > 0 and a.cents / a.refund > 1 => 1200
        where id in (select id from batch where refund > 0) and cents / refund > 1 => 1200
        select refund from batch group by refund having max(refund) > 0 and 1000 / refund > 1 => 100
        select sum(cents / refund) filter (where refund > 0) from batch group by shop => 0 12
        refund > 0 and cents / refund > tip => - - false
        case when tip > 0 and 100 / (refund - 100) < 0 then true else false end => false false true
        coalesce(tip, cents / refund) => 0 1 12
        where shop = 'a' and cents / refund > 1 => ! Divide by zero",
    );
}

#[test]
fn nulls_and_duplicates_count() {
    check(
        "select shop from (select shop, max(tip) from batch group by shop order by 2 desc limit 10) => a b
        select shop from batch except all select shop from batch where tip > 0 => a b
        select tip from batch except all select tip from batch where shop = 'b' => - 1
        select shop from batch intersect all select 'a' => a
        select shop from batch except select 'b' => a
        select price from batch except all select price from batch where tip > 0 => 100.00 2.50
        where tip not in (select 5) or shop = 'z' => 1100
        where tip not in (select cast(refund as int) from batch) => 1100
        where not (tip in (select 5)) => 1100
        where cents not in (select tip from batch) or shop = 'b' => 1300
        where tip not in (select tip from batch where shop = 'z') => 1100 1200 1300
        where (tip in (select 1)) is null => 1200 1300
        where refund not in (select b.tip from batch b where b.cents = batch.cents) => 1100
        where tip <> all (select 5) or shop = 'z' => 1100
        select count(s.n) from (select case when tip > 0 then named_struct('n', cents) end s from batch) => 1
        select sum(n) + avg(n) as x from (select null n from batch) => -
        where tip not in (5, null) => none
        where not (tip in (1, 2, 3, 4) and tip in (5, 6, 7, 8)) => 1100
        where tip not in (1, 2, 3, 4) or tip not in (5, 6, 7, 8) => 1100
        select shop from batch full join (select 'c' shop) o using (shop) => a a b c
        select shop from batch right join (select 'c' shop) o using (shop) => c
        select shop from batch left join (select 'c' shop) a using (shop) => a a b
        select shop from (select * from batch left join (select 'c' shop) a using (shop)) => a a b
        select shop from (select * from batch full join (select 'c' shop) o using (shop)) => a a b c
        select k from (select batch.*, shop k from batch full join (select 'c' shop) o using (shop)) => a a b c
        select count(shop) * 100 + count(batch.shop) * 10 + count(o.shop) from batch full join (select 'c' shop) o using (shop) => 431
        select shop from (select shop, batch.* exclude (shop) from batch full join (select 'c' shop) o using (shop)) => a a b c
        select shop from (select a.* from batch a) a full join (select 'c' shop) o using (shop) => a a b c
        select shop from batch full join (select 'c' shop) o using (shop) order by batch.shop => ! under another name
        select length(batch.shop || 'x') + count(shop) from batch left join (select 'c' shop) o using (shop) group by batch.shop || 'x' => 3 4
        select batch.shop from batch full join (select 'c' shop) o using (shop) => - a a b
        select shop from batch natural full join (select 'c' shop) o group by shop order by shop => a b c",
    );
}

#[test]
fn unsigned_numbers_compute_like_other_integers() {
    check(
        "count(distinct cents / 1000 * 1000) => 1
        sum(cents) - sum(refund) => -500
        min(-cents) => -1300
        cast(cents / 1000 as bigint) => 1 1 1
        select 18446744073709551615 % 16 => 15
        (cents - refund) / 1000 => -2 1 1
        (row_number() over (order by cents) - 1) / 2 => 0 0 1
        sum(case when shop = 'a' then cents else 0 end) / 1000 => 2
        select c / 1000 from (select cents c from batch union all select -1) => 0 1 1 1
        cents * 9223372036854775807 => ! overflow",
    );
}

fn in_pipeline(sql: &'static str, expected: &str) {
    let queue = Queue::new();
    queue.push(sales());
    let mut pond = TestPond::new(move |graph| {
        let sales = graph.source("sales", QueueSource::one_at_a_time(&queue).replayable());
        sales.sql::<String>(sql)?.sink("out", Collection::new().sink());
        Ok(())
    });
    assert_eq!(pond.tick().new_output("out"), vec![expected.to_owned()]);
}

#[test]
fn an_unsigned_number_divides_as_an_integer_in_a_pipeline() {
    in_pipeline("select concat(cents / 1000) from batch limit 1", "1");
}

#[test]
fn a_computed_time_has_microseconds_and_one_that_is_passed_on_keeps_its_digits() {
    in_pipeline("select terms.signed + interval '1 day' from batch limit 1", "2026-03-02T02:30:00.123456Z");
    in_pipeline("select terms.signed from batch limit 1", "2026-03-01T08:00:00.123456789+05:30");
}

#[test]
fn a_name_without_quotes_matches_in_any_case() {
    check(
        r#"SELECT SHOP || 'it''s' FROM BATCH WHERE TIP = 1 => ait's
        select TOTAL as x from (select count(*) as Total from batch group by Shop order by total) => 1 2
        SELECT SUM(B.CENTS) AS CENTS FROM BATCH b JOIN Batch c USING (ID) => 3600
        with Rich as (select * from batch where tip = 1) select TERMS.BIG from RICH => 100
        select "SHOP" from batch => ! No field named "SHOP". The columns here are
        select AB from (select 1 "Ab", 2 "aB") => ! No field named"#,
    );
    let sql = "SELECT SHOP AS CARD, SUM(CENTS) AS Cents FROM BATCH GROUP BY SHOP";
    assert_eq!(run::<crate::Order>(sql).unwrap(), crate::orders(&[("a", 2300), ("b", 1300)]));
}

#[test]
fn files_of_a_type_have_its_sql_types() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, json!(sales()).to_string()).unwrap();
    let frame =
        Tables::new().json_as::<Sale>("sales", &file).unwrap().dataframe("select max(price) from sales").unwrap();
    assert_eq!(frame.to_rdd::<String>(&BatchContext::new()).unwrap().collect().unwrap(), ["100.00"]);
}

#[test]
fn both_zeros_are_one_key() {
    let cases = "count(*) from z group by f => 3
        count(*) from z group by f, shop having f = 0 and max(tip) > 0 => 2
        count(*) from (select distinct f from z) => 1
        count(distinct f) from z => 1
        count(*) from z where f >= 0 and f in (0, 1) => 3
        count(*) from z a join z b using (f) => 9
        count(*) from z where f not in (select 0.0) => 0
        count(*) from (select f from z except select 0.0) => 0
        count(*) over (partition by f) as x from z => 3 3 3
        cents from z order by f desc, cents limit 1 => 1100
        distinct on (f) cents from z order by f, cents, f => 1100
        first_value(cents order by sold, sold) as x from z group by shop => 1100 1300";
    let table = "with z as (select *, (cents - 1150.0) * 0.0 f from batch)";
    check(&Vec::from_iter(cases.lines().map(|case| format!("{table} select {case}"))).join("\n"));
}

#[test]
fn a_tuple_of_texts_and_a_date_keeps_its_positions() {
    let stays = BatchContext::new().parallelize([(1_u8, ("a".to_owned(), "b".to_owned(), NaiveDate::default()))], 1);
    assert_eq!(stays.sql::<String>("select _2[2] from batch").unwrap().collect().unwrap(), ["b"]);
}

#[test]
fn both_zeros_are_one_value_in_grouping_sets_and_correlated_subqueries() {
    let cases = [
        "select count(*) from z group by rollup(f) => 3 3",
        "select grouping(f) from z group by rollup(f) => 0 1",
        "select count(*) from z group by cube(f * 2) => 3 3",
        "select (select count(*) from z i where i.f = o.f) from z o => 3 3 3",
        "select count(*) from z o where exists (select 1 from z i where i.f < o.f) => 0",
        "select count(*) from z o where exists (select 1 from z i where -i.f > o.f * 2) => 0",
    ];
    let zeros = "with z as (select cast(case shop when 'a' then '0' else '-0' end as double) f from batch)";
    check(&cases.map(|case| format!("{zeros} {case}")).join("\n"));
}

#[test]
fn intervals_keep_their_parts() {
    check(
        "min(cast(sold as date) + interval '1 day' - interval '1 second') => 2026-03-01T23:59:59
        min(cast(sold as date) + interval '1 month') => 2026-04-01
        where sold < interval '12 hours' + cast(sold as date) => 1100 1200
        cast(sold as date) + tip * interval '14 days' => - - 2026-03-15
        min(sold + interval '1 second' * cents) => 2026-03-01T08:18:20Z
        sold + cents * interval '100000 hours' => ! too long
        where case when shop = 'a' then interval '1 day' else interval '2 days' end < interval '36 hours' => 1100 1200
        select extract(epoch from max(sold) - min(sold)) from batch group by shop => 0.0 0.5
        max(extract(epoch from timestamp '2126-03-01 08:00:00' - sold)) => 3155673600.0
        concat_ws(':', extract(day from took), extract(hour from took), extract(minute from took)) => 0:21:23 0:23:20 1:1:16
        max(extract(millisecond from took)) => 40000
        where sign(price - 5) < 0 => 1300",
    );
}
