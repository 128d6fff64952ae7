//! Queries that DataFusion alone would read or round otherwise than standard SQL.

use millpond_connector::doubt::{Doubts, Edition};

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
fn in_the_edition_a_share_of_whole_cents_is_rounded_once() {
    let in_edition = Doubts::new(Edition { number: 2, ..Edition::default() }).run(|| {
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
        Ok(())
    });
    in_edition.unwrap();
}
