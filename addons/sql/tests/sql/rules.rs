//! What is refused, what fails, and what never depends on partitions.

use millpond::{BatchContext, Result};
use millpond_sql::Sql;

use crate::streams::refusal;
use crate::{Order, assert_contains, orders};

/// Runs a query with one column over orders of one card, and returns the values as texts.
fn run(cents: &[i64], partitions: usize, sql: &str) -> Result<String> {
    let orders = cents.iter().map(|&cents| Order { card: "a".into(), cents });
    let sql = format!("select coalesce(cast(x as varchar), 'null') from ({sql}) as result(x)");
    let batch = BatchContext::builder().task_attempts(1).open()?;
    Ok(batch.parallelize(orders, partitions).sql::<String>(&sql)?.collect()?.join(" "))
}

#[test]
fn what_a_replay_would_answer_differently_is_refused_by_name() {
    for call in [
        "now()",
        "NOW()",
        "current_timestamp",
        "current_date",
        "current_time",
        "today()",
        "random()",
        "uuid()",
        "version()",
    ] {
        let name = call.trim_end_matches("()").to_lowercase();
        let error = refusal(&format!("select * from batch where exists (select {call})"));
        assert_contains(error, &format!("`{name}()` can differ in a replay"));
    }
    for (sql, name) in [
        ("select * from batch order by random()", "random()"),
        ("select batch.* from batch, range(cast(to_unixtime(now()) % 2 as bigint))", "now()"),
        ("select array_agg(distinct card) from batch", "array_agg(distinct ...)"),
        ("select array_agg(distinct card) over () from batch", "array_agg(distinct ...)"),
        ("select string_agg(distinct card, ',') from batch", "string_agg(distinct ...)"),
        ("explain analyze select * from batch", "explain"),
    ] {
        assert_contains(refusal(sql), &format!("`{name}` can differ in a replay"));
    }
}

#[test]
fn unknown_columns_and_types_that_do_not_fit_are_refused_at_open() {
    for (sql, expected) in [
        ("select card, euros from batch", "No field named euros"),
        ("select * from orders", "orders' not found"),
        ("select card, sum(cents) from batch group by card", "it has no column `cents`"),
        ("select card, avg(cents) as cents from batch group by card", "`cents` is Float64, but the type needs Int64"),
        ("select cents as card, cents from batch", "`card` is Int64, but the type needs Utf8"),
        ("select * from batch a, batch b", "two columns `card`"),
        ("select 'all' as card, sum(cents) as cents from batch", "empty batch: column `cents`: a value is null"),
        ("select 'all' as card, max(cents) - batch_time() as cents from batch", "it fails for an empty batch"),
        ("copy batch to 'orders.csv'", "only queries are allowed"),
        ("with recursive t as (select * from batch union all select * from t) select * from t", "may never end"),
        ("selec", "Expected: an SQL statement"),
    ] {
        assert_contains(refusal(sql), expected);
    }
}

#[test]
fn integers_never_wrap_around() {
    for sql in [
        "select sum(cents) from batch",
        "select sum(distinct cents) from batch",
        "select sum(distinct cents) - count(card) from batch group by card",
        "select sum(cents) over () from batch",
        "select sum(cents) over (rows 1 preceding) from batch",
        "select (select sum(cents) from batch)",
        "select sum(cast(cents as bigint unsigned)) from batch, range(2)",
        "select sum(cast(repeat('9', 38) as decimal(38, 0))) from batch, range(2)",
        "select sum(arrow_cast(cents, 'Duration(Second)')) from batch",
        "select avg(arrow_cast(cents, 'Duration(Second)')) from batch",
        "select cents + 1 from batch",
        "select -2 - cents from batch",
        "select card from batch where cents * 2 < 0",
        "select -(-1 - cents) from batch",
        "select 9223372036854775807 + 1",
    ] {
        assert_contains(run(&[i64::MAX, 1], 2, sql).expect_err(sql), "overflow");
    }
    assert_eq!(run(&[i64::MAX, 1, -2], 2, "select sum(cents) from batch").unwrap(), (i64::MAX - 1).to_string());
}

#[test]
fn the_sum_in_an_average_of_long_decimals_does_not_wrap_around() {
    // Four times 2^126 is 0 in 128 bits.
    let large = "cast('0.85070591730234615865843651857942052864' as decimal(38, 38))";
    let rows = format!("(select card, case when cents > 0 then {large} end x from batch)");
    for (average, rest) in
        [("avg(x)", ""), ("avg(x)", "group by card"), ("avg(distinct x)", ""), ("avg(x) over ()", "limit 1")]
    {
        let sql = format!("select cast({average} = {large} as bigint) from {rows} {rest}");
        assert_eq!(run(&[1; 4], 2, &sql).unwrap(), "1", "{sql}");
    }
}

#[test]
fn checked_arithmetic_has_the_results_of_sql() {
    for (sql, expected) in [
        ("select sum(cents) from batch where cents > 9", "null"),
        ("select sum(nullif(cents, 2)) from batch group by cents", "1 null 5"),
        ("select sum(cents) filter (where nullif(cents, 5) > 1) from batch group by cents", "null 4 null"),
        ("select sum(distinct cents) * count(card) from batch group by card", "32"),
        ("select sum(cents) over (rows between 2 preceding and 1 preceding) from batch", "null 1 3 4"),
        ("select sum(distinct cents) over (rows 1 preceding) from batch", "1 3 2 7"),
        ("select sum(cast(cents as decimal(5, 2))) from batch", "10.00"),
        ("select -(cents + 1) from batch where cents = 5 group by rollup(-(cents + 1))", "null -6"),
        ("select avg(extract(epoch from to_timestamp(cents) - to_timestamp(0))) from batch", "2.5"),
        ("select cents + null from batch limit 3 - 2", "null"),
        ("select (select sum(b.cents) from batch b where b.cents = a.cents + 1) from batch a where cents = 1", "4"),
        ("select array_agg(distinct cents order by cents desc) from batch", "[5, 2, 1]"),
    ] {
        assert_eq!(run(&[1, 2, 2, 5], 2, sql).unwrap(), expected, "{sql}");
    }
}

#[test]
fn results_do_not_depend_on_partitions() {
    let cents: Vec<i64> = (1..20_000).map(|n| n * 7919 % 20_011).collect();
    for sql in [
        "select sum(1e9 / cents) from batch",
        "select sum(distinct 1e9 / cents) + count(card) from batch",
        "select cents % 100 from batch group by 1 limit 20",
        "select cents + value from range(3), batch limit 5 offset 9000",
    ] {
        let results = [1, 3, 7].map(|partitions| run(&cents, partitions, sql).unwrap());
        assert!(results.iter().all(|result| *result == results[0]), "{sql}: {results:?}");
    }
}

#[test]
fn the_branches_of_a_union_are_read_in_order() {
    let sql = "select * from (select cents from batch union all select -cents from batch) limit 2 offset 49999";
    assert_eq!(run(&Vec::from_iter(1..=50_000), 1, sql).unwrap(), "50000 -1");
}

#[test]
fn the_deepest_expression_fits_the_stack_of_a_task() {
    let sql = |terms| format!("select cents{} from batch", " + 1".repeat(terms));
    assert_eq!(run(&[1], 1, &sql(99)).unwrap(), "100");
    assert_contains(refusal(&sql(100)), "more than 100 levels");
}

#[test]
fn order_by_holds_in_a_query_with_a_scalar_subquery() {
    let rdd = BatchContext::new().parallelize(orders(&[("c", 4), ("x", 1), ("a", 2), ("b", 3)]), 2);
    let sql = "select card from batch where cents > (select min(cents) from batch) order by cents";
    assert_eq!(rdd.sql::<String>(sql).unwrap().collect().unwrap(), ["a", "b", "c"]);
}

#[test]
fn exists_and_in_are_values_too() {
    let has_next = "exists (select 1 from batch n where n.cents = o.cents + 1)";
    for (value, expected) in [
        (has_next, "true false false"),
        (&format!("case when not {has_next} then cents end"), "null 2 4"),
        (&format!("sum(case when {has_next} then 10 else 1 end)"), "12"),
        ("cents in (select 2 * cents from batch)", "false true true"),
        ("cents not in (select nullif(cents, 2) from batch)", "false null false"),
        ("nullif(cents, 1) in (select cents from batch where cents > 9)", "false false false"),
    ] {
        assert_eq!(run(&[1, 2, 4], 2, &format!("select {value} as v from batch o")).unwrap(), expected, "{value}");
    }
}

#[test]
fn a_correlated_subquery_that_counts_positions_is_refused() {
    for (rows, what) in [
        ("1 from batch i where i.card = o.card limit 1 offset 2", "an `offset`"),
        ("row_number() over (order by cents) from batch i where i.card = o.card", "a window function"),
    ] {
        assert_contains(refusal(&format!("select cents from batch o where exists (select {rows})")), what);
    }
}

#[test]
fn a_clause_that_would_be_ignored_is_refused() {
    for sql in [
        "select card from batch group by card with rollup",
        "select card from batch tablesample (1 percent)",
        "select card from batch prewhere cents = 1",
        "select card from batch start with cents = 1 connect by cents = 2",
        "select * ilike 'card' from batch",
        "select distinct on (1) * from batch",
        "select count(a.*) from (batch a right join batch b on a.cents < b.cents)",
        "select count(b.*) from batch a left join batch b on a.cents < b.cents",
    ] {
        assert_contains(refusal(sql), "is not supported. Use");
    }
}
