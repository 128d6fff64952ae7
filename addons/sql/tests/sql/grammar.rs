//! Queries that DataFusion alone would read or round otherwise than standard SQL.

use crate::types::check;

#[test]
fn is_distinct_from_ends_before_and_and_or() {
    check(
        "where (tip = 1) is distinct from true and price > 50 => 1200
        where (tip = 1) is distinct from (true and price > 50) => 1100 1200 1300
        where shop = 'a' and tip is distinct from 1 or refund = 4000 => 1200 1300
        where not tip is not distinct from 1 and shop = 'a' or cents = 1100 => 1100 1200
        where shop is distinct from 'b' and tip is distinct from 1 or shop is not distinct from 'b' and refund = 0 => 1200
        select count(*) from batch a join batch b on a.tip is not distinct from b.tip and a.shop = b.shop => 3",
    );
}

#[test]
fn similar_to_matches_the_whole_text() {
    check(
        r"where price similar to '9|2.50' => 1300
        where price similar to '(1|2)%' => 1200 1300
        where price not similar to '_.[^0]\d' => 1200
        where price similar to '1.0.00' => none
        where shop similar to '^a.*' => ! use `~`
        where shop similar to shop => ! constant pattern",
    );
}

#[test]
fn fetch_first_is_a_limit_and_exists_needs_none() {
    check(
        "select cents from batch order by price fetch first 2 rows only => 1100 1300
        select cents from batch order by price offset 2 rows fetch first row only => 1200
        where exists (select 1 from batch b where b.price > batch.price limit 1) => 1100 1300
        where exists (select 1 from batch limit 0) => none",
    );
}

#[test]
fn date_bin_counts_the_days_of_a_zone() {
    check(
        "max(cast(date_bin(interval '1 day', sold at time zone 'Europe/Berlin') as date)) => 2026-03-02
        max(cast(date_bin('1 day', sold at time zone 'Europe/Berlin', '2020-07-01') as timestamp)) => 2026-03-02T00:00:00
        max(cast(date_bin(interval '1 month', sold at time zone 'Asia/Tokyo') as timestamp)) => 2026-03-01T00:00:00
        max(date_bin(interval '7 days', sold at time zone 'Europe/Berlin', timestamp '2025-07-07')) => 2026-03-02T00:00:00+01:00",
    );
}

#[test]
fn a_share_of_whole_cents_is_rounded_once() {
    check(
        "ceil(refund * 0.07) => 0.0 280.0 7.0
            cast(refund * 0.29 as bigint) => 0 1160 29
            round(refund / 2 * 0.29) => 0.0 15.0 580.0
            floor(cents / 1.1) => 1000.0 1090.0 1181.0
            ceil(refund * case shop when 'a' then 0.07 else 0.1 end) => 0.0 400.0 7.0
            max(round(tip * 1005 / 1000.0, 2)) => 1.01
            max(ceil(refund * case when refund = 100 then 0.07 else null end)) => 7.0
            max(floor(tip * 1000000001 * 1024 * 0.0009765625)) => 1000000001.0
            sum(tip) * 0.1 + 0.2 => 0.3
            select count(*) from (select tip * 1999 * 0.01 f, price from batch) where f = price + 10.49 => 1
            max(cents * 0.5 / refund) => inf",
    );
}

#[test]
fn a_cast_to_a_decimal_takes_the_digits_as_they_are_written() {
    check(
        "max(cast(tip * 1.005 as decimal(10, 2))) => 1.01
        max(try_cast(tip * -0.285 as decimal(10, 2))) => -0.29
        max(cast(tip * 123456789 / 100.0 as numeric)) => 1234567.8900000000
        max(cast(tip * 1e-300 as decimal(10, 2)) + cast(tip * 1e20 as decimal(30, 0))) => 100000000000000000000.00
        try_cast(cents * 1e300 as decimal(10, 2)) => - - -
        select try_cast(t as decimal(10, 2)) d from (values (''), ('-'), (' .'), ('.5'), ('1e3'), ('ten')) v(t) => - - - - 0.50 1000.00
        cast(substr(shop, 2) as decimal(10, 2)) => ! Cannot cast",
    );
    check(
        "max(round(cast(tip as decimal(12, 0)) / 3 * 1000000, 2)) => 333333.33
        max(round(100 / cast(tip * 365 as decimal(12, 2)) * 1000000, 2)) => 273972.60",
    );
}

#[test]
fn local_times_count_the_hours_of_their_clocks() {
    let berlin = |time| format!("(timestamptz '2026-{time}:00Z' at time zone 'Europe/Berlin')");
    let [spring, eve, autumn] = ["03-29 01:30", "03-28 22:30", "10-25 00:30"].map(berlin);
    check(&format!(
        "select cast({spring} - interval '3 hours' as date) => 2026-03-29
        select cast(interval '9 hours' + date_trunc('day', {autumn}) as timestamp) => 2026-10-25T09:00:00
        select {autumn} - interval '5 minutes' < {autumn} => true
        select extract(epoch from {spring} - {eve}) / 3600 => 4.0"
    ));
}

#[test]
fn a_local_time_meets_timestamps_dates_and_texts_on_the_clocks() {
    let local = |time, zone| format!("(timestamptz '2026-{time}:00Z' at time zone '{zone}')");
    let [spring, autumn, noon] = ["03-29 01:10", "10-25 00:30", "10-25 11:00"].map(|time| local(time, "Europe/Berlin"));
    let without_midnight = local("09-06 15:00", "America/Santiago");
    check(&format!(
        "select extract(epoch from {noon} - {noon}::date::timestamp) / 3600 => 12.0
        select extract(epoch from {noon} - {noon}::date) / 3600 => 12.0
        select {autumn} = {autumn}::timestamp => true
        select {autumn} in ({autumn}::timestamp, null) => true
        select {autumn} < timestamp '2026-10-25 02:20:00' => false
        select {spring} > '2026-03-29 02:30:00' => true
        select {spring} > '2026-03-29T01:30:00Z' => false
        select {without_midnight} >= date '2026-09-06' => true"
    ));
}

#[test]
fn a_local_period_is_one_group_although_its_first_hour_repeats() {
    let groups = |unit, zone, [one, other]: [&str; 2]| {
        format!(
            "select count(*) from (values (timestamptz '2026-{one}:00Z'), (timestamptz '2026-{other}:00Z')) t(a) \
             group by date_trunc('{unit}', a at time zone '{zone}') => 2"
        )
    };
    check(&groups("hour", "Europe/Berlin", ["10-25 00:30", "10-25 01:30"]));
    check(&groups("day", "Atlantic/Azores", ["10-25 00:30", "10-25 12:00"]));
    check(&groups("month", "America/Havana", ["11-01 04:30", "11-15 12:00"]));
}

#[test]
fn aggregates_see_exactly_their_rows() {
    check(
        "select first_value(cents order by cents desc) filter (where tip <> 5) from batch group by shop => - 1100
        select last_value(cents order by cents) filter (where tip < 5) from batch group by shop => - 1100
        select max(price) filter (where tip <> 5) from batch group by shop => - 9.50
        sum(case cents when 1100 then 1e30 else 1 end) over (order by cents rows 1 preceding) => 1e30 1e30 2.0
        select m from (select row_number() over (order by cents) n, min(tip) over (order by cents desc) m from batch) where n > 0 => - - 1
        select m from (select row_number() over (order by cents desc) n, min(nullif(refund, 0)) over (order by cents) m from batch) where n > 0 => - 100 100
        string_agg(shop, '') over (order by cents rows 1 preceding) => a aa ab
        round(percentile_cont(0.95) within group (order by refund), 6) => 3610.0
        round(percentile_cont(0.05) within group (order by refund desc), 6) => 3610.0
        select percentile_cont(tip, 0.3) from batch group by shop => - 1.0
        percentile_cont(cents, 1.5) => ! between 0.0 and 1.0",
    );
}

#[test]
fn no_part_of_an_expression_is_dropped() {
    check(
        r"round(sum(price), 2) filter (where shop = 'a') => ! `round` takes no `filter`
        abs(cents) over () => ! `abs` takes no `filter`
        count(*) over (order by sold range 3600 preceding) => ! needs a unit
        count(*) over (order by cast(sold as date) range interval '36 hours' preceding) => ! Cast the date
        count(*) over (order by cast(sold as date) range between interval '2' day preceding and 0 following) => 3 3 3
        to_timestamp('2026030113', '%Y%m%d%H') => ! would be midnight
        to_unixtime('20260301 01:30', '%Y%m%d %I:%M') => ! would be midnight
        select to_timestamp('20260301 1:30 PM', '%Y%m%d %-I:%M %p') => 2026-03-01T13:30:00
        min(sold + -interval '1 day 2 hours') => 2026-02-28T06:00:00Z
        where shop || '\x' ~ 'b\\' => 1300
        where regexp_like(shop || '\x', '^b\\x') => 1300
        nullif(shop, 'a') ~ '.*' => - - true",
    );
}

#[test]
fn functions_keep_the_digits_of_decimals() {
    check(
        "min(round(1000 * power(cast(price - 1.4 as decimal(5, 2)), 10), 2)) => 2593.74
        power(price, 3) => 1000000 15.625 857.375
        max(pow(price, -2)) => 0.16
        max(power(price, 0.5)) => 10
        power(nullif(price, 100), 0) => - 1 1
        power(price, 100) => ! more than 38 digits
        power(-price, 0.5) => ! no decimal
        where price = any([2.5, 19.99]) => 1300
        where price + 10.49 <> all([2.5, 19.99]) => 1200 1300
        where array_has_any([price + 10.49], [19.99]) => 1100
        array_position([9.5, 2.5], price) => - 1 2
        array_to_string(array_agg(price + 1 order by cents), ',') => 10.5,101,3.5
        max(trunc(tip * 199901999, -2)) => 199901900.0
        trunc(price, tip) => ! plain number of places
        max(to_timestamp(tip * 1774996201123 / 1000.0)) => 2026-03-31T22:30:01.123",
    );
}

#[test]
fn the_optimizer_keeps_the_nulls_of_powers_logarithms_and_lists() {
    check(
        "count(power(cast(tip as double), 0)) => 1
        count(pow(tip, 0)) => 1
        count(log(tip + 1.5, 1)) => 1
        count(log(tip + 1.5, tip + 1.5)) => 1
        where not array_has([1100, null], cents::bigint) => 1200 1300
        where not array_contains([tip, 0], refund::bigint) => 1200 1300
        where not array_has([2, 3], tip) => 1100
        count(power(null, 2)) => 0",
    );
}

#[test]
fn a_time_of_day_moves_past_midnight() {
    check(
        "max(time '23:00' + interval '3 hours') => 02:00:00
        max(interval '49 hours' + time '23:30') => 00:30:00
        max(time '01:00' - interval '2 hours' * tip) => 23:00:00
        where cast(sold as time) + interval '24 hours' = cast(sold as time) => 1100 1200 1300",
    );
}

#[test]
fn averages_of_narrow_decimals_keep_their_places() {
    check(
        "select cast(median(cast(cents / 10000.0 as decimal(12, 2))) as double) from batch where cents < 1300 => 0.115
        cast(round(avg(cast(refund as decimal(12, 2))) * 3000000) as bigint) => 4100000000",
    );
}

#[test]
fn the_keys_of_a_lateral_subquery_are_not_unique_after_it() {
    check(
        "select count(*) from batch, lateral (select count(*) * 0 n, shop from batch b group by shop) g group by g.n => 6",
    );
}

#[test]
fn a_constant_in_a_tuple_a_list_or_a_struct_equals_its_decimal() {
    check(
        "where (shop, price) = ('a', 9.5) => 1100
        where (shop, price) in (('a', 9.5), ('b', 2.5)) => 1100 1300
        where (price, shop) > (9.5, 'a') => 1200
        where [price] = [9.5] => 1100
        where {p: [price]} = {p: [9.5]} => 1100",
    );
}

#[test]
fn a_list_of_names_renames_the_columns_by_position() {
    check(
        r#"select a from (select refund as "Cents", cents from batch) t(a, b) => 0 100 4000
        with t(a, b) as (select refund as "Cents", cents from batch) select a from t => 0 100 4000
        with t as (select refund as "batch.x" from batch) select a from t u(a) => 0 100 4000
        select a from (select cast(cents as int) from batch) t(a) => 1100 1200 1300
        select b from (select l.cents, r.cents from batch l join batch r on l.cents + 200 = r.cents) t(a, b) => 1300
        select a from batch t(a) => ! 9 columns and 1 names"#,
    );
}

#[test]
fn for_min_and_max_a_null_in_a_struct_is_above_all_values() {
    check(
        "max({a: tip, b: -price}).b => -2.5
        min({a: tip, b: price}).b => 9.5
        select max({a: tip, b: -price}).b from batch group by shop => -100 -2.5
        (min({a: tip, b: -price}) over (order by cents rows 1 preceding)).b => -100 -9.5 -9.5
        (min([{a: tip, b: price}]) over (order by cents))[1].b => 9.5 9.5 9.5
        select max({a: tip}).a from batch where cents = 0 => -",
    );
}

#[test]
fn so_it_is_in_a_comparison() {
    check(
        "where {a: tip} > {a: 1000} => 1200 1300
        where (tip, price) <= (1000, 0) => 1100
        where [cents, tip] between [1200, 5] and [1300, 5] => 1200
        greatest({a: tip, b: 1}, {a: 1000, b: 2}, null).b => 1 1 2
        least([tip, 1], [1000, 2])[2] => 1 2 2
        select count(*) from batch a join batch b on {a: a.tip} < {a: b.tip} => 2
        select cents from batch order by [tip] desc nulls last, cents limit 1 => 1200
        select cents from batch order by {a: tip} nulls first limit 1 => 1100",
    );
}

#[test]
fn other_databases_spellings_work_or_name_their_replacement() {
    check(
        "2 * mod(cents + 1, 6 + 1) => 12 4 8
        max(date(sold at time zone 'Europe/Berlin')) => 2026-03-02
        select t.items[1].p from (select [{p: cents}] items from batch) t => 1100 1200 1300
        select x from (select [cents] items from batch) t, unnest(items) u(x) => ! after `select`",
    );
}
