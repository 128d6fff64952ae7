//! Generated queries against DuckDB. `MILLPOND_SQL_QUERIES` sets their number, and `MILLPOND_SEED` the seed of the first round.

use std::panic::{AssertUnwindSafe, catch_unwind};

use millpond::StateBackend::{Memory, RocksDb};
use millpond::prelude::*;
use millpond_chaos::Dice;
use millpond_sql::Tables;
use millpond_testkit::{Collection, TestPond, json};

use super::history::{Batch, batches, duckdb, snapshot};
use super::program::{Definition, Form, INPUTS, Program, fed, lines, rows, view};
use super::queries::{Query, for_batches, for_views};
use super::setting;
use millpond_sql::extend::ArrowTables;

/// Number of queries that share a pipeline and its input.
const ROUND: u64 = 25;

/// The rows of one query after each batch.
type Results = Vec<Vec<String>>;

pub(super) fn definitions(queries: &[Query]) -> Vec<Definition> {
    let forms = [Form::Weighted, Form::TableIfKeyed, Form::StreamIfAppending];
    queries.iter().enumerate().map(|(at, query)| view(&format!("v{at}"), forms[at % 3], &query.ours)).collect()
}

/// If the pipeline fails, this finds the queries that cause it, whose result is then the error.
pub(super) fn isolated(views: &[Definition], run: &dyn Fn(&[Definition]) -> Vec<Results>) -> Vec<Results> {
    catch_unwind(AssertUnwindSafe(|| run(views))).unwrap_or_else(|panic| {
        let failure = vec![vec![panic.downcast_ref::<String>().cloned().unwrap_or_default()]];
        if views.len() == 1 {
            return vec![failure];
        }
        let alone = Vec::from_iter(views.chunks(1).flat_map(|view| isolated(view, run)));
        assert!(alone.iter().any(|results| results.len() == 1), "the queries fail only together: {failure:?}");
        alone
    })
}

/// `round` returns queries with our results and those of DuckDB.
fn compare(queries: u64, round: impl Fn(u64) -> (Vec<Definition>, Vec<Results>, Vec<Results>)) {
    let (mut all, mut wrong, mut with_rows) = (0, 0, 0);
    for seed in (setting("MILLPOND_SEED", 0)..).take(setting("MILLPOND_SQL_QUERIES", queries).div_ceil(ROUND) as usize)
    {
        let (views, ours, theirs) = round(seed);
        for ((Definition { form, sql, .. }, ours), theirs) in views.iter().zip(ours).zip(theirs) {
            all += 1;
            with_rows += usize::from(theirs.iter().any(|rows| !rows.is_empty()));
            if let Some(at) = (0..theirs.len()).find(|at| ours[*at] != theirs[*at]) {
                wrong += 1;
                println!(
                    "MILLPOND_SEED={seed}, batch {at}, {form:?}: {sql}\n  ours:   {:?}\n  DuckDB: {:?}",
                    ours[at], theirs[at]
                );
            }
        }
    }
    assert_eq!(wrong, 0, "of {all} queries");
    assert!(with_rows * 2 > all, "only {with_rows} of {all} queries have rows");
}

pub(super) fn as_views(seed: u64, views: &[Definition], batches: &[Batch]) -> Vec<Results> {
    let mut program = Program::new(views, move |builder| {
        let builder = builder.state_backend(if seed.is_multiple_of(2) { RocksDb } else { Memory });
        builder.partitions(1 + seed as usize % 3).checkpoint_interval(seconds(3))
    });
    let mut results = vec![Results::new(); views.len()];
    for (number, batch) in (0..).zip(batches) {
        if number == 1 + seed % 5 {
            program.pond.crash();
        }
        INPUTS.iter().zip(batch).fold(&mut program, |program, (input, edits)| program.feed(input, edits)).pond.tick();
        results.iter_mut().zip(views).for_each(|(results, view)| results.push(rows(&mut program.pond, &view.name)));
    }
    results
}

#[test]
fn generated_views_equal_duckdb_after_each_batch() {
    compare(50, |seed| {
        let dice = &mut Dice::new(seed);
        let (batches, queries) = (batches(dice, 6), Vec::from_iter(for_views(dice).take(ROUND as usize)));
        let (views, snapshots) = (definitions(&queries), Vec::from_iter((1..=6).map(|end| snapshot(&batches[..end]))));
        let ours = isolated(&views, &|views| as_views(seed, views, &batches));
        (views, ours, duckdb(&queries, &snapshots))
    });
}

pub(super) fn on_each_batch(queries: &[Definition], batches: &[Batch]) -> Vec<Results> {
    let all = queries.to_vec();
    let mut pond = TestPond::with(
        move |graph| {
            let inputs = INPUTS.map(|name| (name, fed(graph, name).map(|(key, row)| (key, row.unwrap()))));
            for Definition { name, sql, .. } in &all {
                let tables =
                    inputs.iter().try_fold(Tables::new(), |tables, (name, rows)| tables.stream(name, rows.clone()))?;
                let (.., rows) = tables.arrow_query(&sql.replace(".key", "._1"))?;
                rows.flat_map(|rows| lines(&rows)).sink(name, Collection::new().sink());
            }
            Ok(())
        },
        |builder| builder,
    );
    let mut results = vec![Results::new(); queries.len()];
    for batch in batches {
        INPUTS
            .iter()
            .zip(batch)
            .fold(&mut pond, |pond, (input, edits)| pond.feed(input, edits.iter().map(json)))
            .tick();
        for (results, query) in results.iter_mut().zip(queries) {
            let mut rows: Vec<String> = serde_json::from_value(pond.new_output(&query.name).values.into()).unwrap();
            rows.sort();
            results.push(rows);
        }
    }
    results
}

#[test]
fn generated_queries_on_each_batch_equal_duckdb() {
    compare(25, |seed| {
        let dice = &mut Dice::new(seed);
        let batches = batches(dice, 4);
        let queries = Vec::from_iter(for_batches(dice).take(ROUND as usize));
        let (views, snapshots) = (definitions(&queries), [snapshot(&batches[..2]), snapshot(&batches)]);
        let ours = isolated(&views, &|views| on_each_batch(views, &snapshots));
        (views, ours, duckdb(&queries, &snapshots))
    });
}
