//! Queries that DataFusion's own rewrites get wrong, against DuckDB.

use millpond_chaos::Dice;

use super::history::{batches, duckdb, snapshot};
use super::oracle::{as_views, definitions, isolated, on_each_batch};
use super::queries::Query;

/// Each line is a query. DuckDB gets what follows ` => `, if there is that.
#[track_caller]
fn assert_right(lines: &str, also_as_views: bool) {
    let both = lines.lines().map(|line| line.split_once(" => ").unwrap_or((line, line)));
    let queries = Vec::from_iter(both.map(|(ours, theirs)| Query { ours: ours.into(), theirs: theirs.into() }));
    let (batches, views) = (batches(&mut Dice::new(1), 8), definitions(&queries));
    let snapshots = Vec::from_iter((1..=8).map(|end| snapshot(&batches[..end])));
    let mut ours = isolated(&views, &|views| on_each_batch(views, &snapshots));
    if also_as_views {
        ours.extend(isolated(&views, &|views| as_views(1, views, &batches)));
    }
    let theirs = duckdb(&queries, &snapshots);
    let wrong = ours.iter().zip(theirs.iter().zip(lines.lines()).cycle()).filter(|(ours, (theirs, _))| ours != theirs);
    let wrong = String::from_iter(wrong.map(|(ours, (theirs, sql))| format!("{sql}\n{ours:?}\n{theirs:?}\n")));
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn no_column_is_mistaken_for_unique() {
    assert_right(
        "select distinct g.b from (select b from s group by b) g join s on s.b = g.b
         select x, count(*) from (select count(*) > 0 as x, c from s group by c) group by x
         with g as (select count(*) > 0 as x, c from s group by c) select x, max(c) from g group by x
         select x, count(*) from (select count(*) > 0 as x, c from s group by c) group by x, c
         select distinct x from (select count(*) > 0 as x, c from s group by c)
         select count(*) > 0 as x, b from s group by b order by x, b desc limit 1
         select count(*) > 0 as x, b from s group by b order by x, b limit 1
         select b, count(*) from (select g.b, a from (select b from s group by b) g join s on s.b = g.b group by g.b, a) group by b
         select distinct b from (select b, unnest([1, 2]) from s group by b)
         select b, n from (select b, count(*) as n from s group by b) group by b => select b, count(*) from s group by b",
true);
    assert_right(
        "select b, sum(n) over (order by x) from (select count(*) > 0 as x, b, count(*) as n from s group by b)
         select x, count(*) from (select b + 1 as x, row_number() over (order by b) as n from s) group by x, n
         select (select n from (select b, count(*) as n from e group by b) g where g.b = s.b) from s",
        false,
    );
}

#[test]
fn the_value_of_an_in_can_be_correlated_too() {
    assert_right(
        "select a from s where a not in (select e.b from e where s.a = e.b and s.b <= e.b)
         select a from s where f in (select e.f from e where s.f = e.f)",
        true,
    );
}

#[test]
fn a_filter_or_a_constant_key_invents_no_total() {
    assert_right(
        "select * from (select 's' as k, count(*) as n from s union all select 'e', count(*) from e) where k = 's'
         select count(*) from s having (select count(*) from e) > 100
         select b, count(*) from s group by rollup(b) having 1 = 0 => select 1, 1 where false
         select 'x' as k, count(*) from s where b < 0 group by 1",
        false,
    );
}

#[test]
fn a_constant_column_can_get_nulls() {
    assert_right(
        "select s.b, e.b as other from s left join e on s.a = e.a and e.b = 1 order by e.b nulls first, s.b limit 3
         select e.b, row_number() over (partition by e.b order by s.b) from s left join e on s.a = e.a and e.b = 1
         select s.b, one from (select a, 1 as one from e) g right join s on s.a < g.a order by one, s.b limit 3
         select c, b, count(*) from s where c = 'x' group by rollup(c, b) order by c nulls first, b limit 2",
        false,
    );
}

#[test]
fn each_key_of_a_join_keeps_its_rule_for_nulls() {
    assert_right(
        "select count(*) from s join e on s.b is not distinct from e.b where s.a = e.a
         select count(*) from s join e on s.a is not distinct from e.a join s o on e.c = o.c
         select count(*) from s join e on s.a = e.a join s o on e.c is not distinct from o.c",
        true,
    );
}

#[test]
fn a_subquery_gives_what_it_would_for_each_row() {
    assert_right(
        "select b, (select count(*) from e where cast(e.ts as date) = cast(s.ts as date)) from s
         select b from s where exists (select 1 from e where cast(e.ts as date) = cast(s.ts as date) group by e.b having count(*) > 2)
         select b from s where b >= all (select b from s)
         select a from s where a > any (select a from s)
         select a from s where exists (select 1 from e where e.a = s.a having count(*) < 2)
         select a from s where not exists (select 1 from e where e.a = s.a having count(*) > 1)
         select a, exists (select max(b) from e where e.a = s.a) from s
         select count(*) from s join e on s.a = e.a and s.b in (select max(b) from e i where i.a = s.a)
         select a from s where 2 in (select row_number() over (partition by e.b order by e.c) from e where e.b = s.a)
         select a from s where 0 in (select count(*) from e where e.a = s.a)
         select a from s where b in (select max(b) from e where e.a = s.a)
         select a from s where a in (select max(b) from e where e.b = s.a having count(*) > 1)
         select a from s where b not in (select max(b) from e where e.a = s.a)
         select a from s where b > all (select min(b) from e where e.a = s.a)
         select (select approx_distinct(b) from e where e.a = s.a) from s => select (select count(distinct b) from e where e.a = s.a) from s
         select s.b, row_number() over (order by s.b) from s, lateral (select e.c from e where e.a = s.a) x",
false);
}

#[test]
fn a_list_over_a_window_keeps_its_order() {
    assert_right(
        "select row_number() over (order by b desc), array_to_string(array_agg(b) over (order by b), '') from s
         select string_agg(c, ',') over (order by c), string_agg(c, ',') over (order by c desc nulls last) from s",
        false,
    );
}

#[test]
fn a_scalar_subquery_without_a_row_is_null() {
    assert_right(
        "select a, coalesce((select count(*) from e where e.a = s.a group by e.a), 7) from s
         select a from s where (select count(*) from e where e.a = s.a group by e.a) is null
         select a from s where (select 1 from e where b < 0 limit 1) is null
         select x, x is null from (select (select b from e where b < 0 limit 1) as x from s)
         select a, (select count(*) + s.b from e where e.a = s.a) from s
         select a, (select 'x' from e where e.a = s.a having count(*) < 2) from s
         select a, (select max(b) from e where e.a = s.a having count(*) < 2) from s
         select a, (select coalesce(sum(b), 7) from e where e.a = s.a) from s
         select x is null from (select (select 1 from e where b < 0 limit 1) as x from s union all select 1)
         select sum((select count(*) from e where e.a = s.a)) from s",
        false,
    );
}

#[test]
fn names_mean_what_they_do_in_standard_sql() {
    assert_right(
        "select c, b from (select c, b, row_number() over (w order by b) as n from s window w as (partition by c)) where n = 1
         select distinct on (c) c, 0 - b as b from s order by c, b
         select distinct on (c) c, coalesce(a, b) as x from s order by c, x desc
         select distinct on (b) b % 2 as b from s order by b
         select distinct on (1) c, b from s order by 1, 2
         select distinct on (c) c, cast(ts as date) > date '1970-01-01' as ts from s order by c, ts
         select c, sum(b) as b from s group by c order by sum(b) desc, c limit 1
         select count(s.*) from s left join e on s.a = e.a => select count(*) from s left join e on s.a = e.a
         select b from s order by (1) desc limit 1
         select d from s where try_cast(cast(d as decimal(12, 2)) as int) = 0",
true);
    assert_right("select sum(b) over v from s window w as (partition by c), v as (w order by b)", false);
}

#[test]
fn a_frame_has_only_its_own_rows() {
    let calls = [
        "sum(d)",
        "count(*)",
        "min(a)",
        "max(c)",
        "round(avg(f) * 1e6)",
        "round(stddev(a) * 1e6)",
        "count(distinct b)",
    ];
    let frames = [
        "order by ts range between interval '2 seconds' preceding and interval '1 second' preceding",
        "order by ts desc range between interval '1 second' following and interval '3 seconds' following",
        "partition by b order by ts, a, c, d, f rows 1 preceding",
        "order by a range between current row and unbounded following",
    ];
    for filter in ["", "filter (where c <> 'x')"] {
        let over = |frame| calls.map(|call| call.replacen(')', &format!(") {filter} over ({frame})"), 1)).join(", ");
        assert_right(&frames.map(|frame| format!("select {} from e", over(frame))).join("\n"), false);
    }
}

#[test]
fn lead_and_lag_can_ignore_nulls() {
    let calls = ["lead(a", "lead(a, 2", "lag(a", "lag(a, 2, 7", "lead(d, 1, 0", "lead(c, -1"];
    let query = |call| {
        format!(
            "select a, {call} ignore nulls) over w, cume_dist() over w < 1 from e window w as (order by ts, a, c, d)"
        )
    };
    assert_right(&calls.map(query).join("\n"), false);
}
