//! Data sets, DataFrames and files, and the way from Rust types to columns and back.

use std::collections::BTreeMap;

use millpond::BatchContext;
use millpond_sql::datafusion::functions_aggregate::expr_fn::sum;
use millpond_sql::datafusion::prelude::{col, random};
use millpond_sql::{Sql, Tables, ToDataFrame, ToRdd};
use serde::{Deserialize, Serialize};

use crate::{Order, assert_contains, orders};

#[test]
fn a_dataframe_follows_the_rules_of_queries() -> Result<(), millpond::BoxError> {
    let batch = BatchContext::new();
    let rdd = batch.parallelize(orders(&[("a", 1), ("b", i64::MAX), ("a", 3)]), 2);
    let totals = rdd.to_dataframe()?.aggregate(vec![col("card")], vec![sum(col("cents")).alias("cents")])?;
    let spent = totals.to_rdd::<Order>(&batch)?;
    assert_eq!(spent.collect()?, orders(&[("a", 4), ("b", i64::MAX)]));

    let twice =
        totals.clone().union(totals.clone())?.aggregate(vec![col("card")], vec![sum(col("cents")).alias("cents")])?;
    assert_contains(twice.to_rdd::<Order>(&batch).unwrap_err(), "a sum overflows");
    assert_contains(totals.sort_by(vec![random()])?.to_rdd::<Order>(&batch).unwrap_err(), "`random()` can differ");
    Ok(())
}

#[test]
fn files_of_each_format_are_tables() {
    let place = tempfile::tempdir().unwrap();
    let place = place.path();
    for (name, text) in
        [("2.csv", "card,cents\nb,2\n"), ("1.csv", "card,cents\na,1\n"), ("lines", r#"{"card":"c","cents":3}"#)]
    {
        std::fs::write(place.join(name), text).unwrap();
    }
    // `tpch` reads Parquet.
    let tables = Tables::new().csv("c", place).unwrap().json("j", place.join("lines")).unwrap();
    let all = tables.dataframe("select * from c union all select * from j").unwrap();
    assert_eq!(
        all.to_rdd::<Order>(&BatchContext::new()).unwrap().collect().unwrap(),
        orders(&[("a", 1), ("b", 2), ("c", 3)])
    );

    for wrong in [place.to_owned(), place.join("missing"), place.join("lines")] {
        assert_contains(
            Tables::new().parquet("p", &wrong).unwrap_err(),
            &format!("table `p` from {}", wrong.display()),
        );
    }
    assert_contains(tables.csv("c", place).unwrap().dataframe("select 1").unwrap_err(), "already exists");
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Size {
    Small,
    Large,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Note(Option<String>);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Everything {
    created_at: u64,
    small: (i8, u8, i16, u16, i32, u32, f32, f64, bool, char),
    wide: (i128, u128),
    note: Note,
    size: Size,
    digest: [u8; 4],
    bytes: std::ffi::CString,
    order: Option<Order>,
    lines: Vec<Option<i64>>,
    counts: BTreeMap<u32, String>,
    nothing: (),
}

#[test]
fn every_kind_of_field_comes_back_or_fails_by_name() {
    let full = Everything {
        created_at: u64::MAX,
        small: (i8::MIN, u8::MAX, i16::MIN, u16::MAX, i32::MIN, u32::MAX, 0.1, 0.1, true, 'é'),
        wide: (i128::MIN, u128::MAX),
        note: Note(Some("note".into())),
        size: Size::Large,
        digest: [0, 1, 251, 255],
        bytes: c"\xff\x01".into(),
        order: orders(&[("a", 1)]).pop(),
        lines: vec![None, Some(-300)],
        counts: [(1, "one".into()), (300, String::new())].into(),
        nothing: (),
    };
    let records = [Everything { note: Note(None), order: None, lines: Vec::new(), ..full.clone() }, full];
    let rdd = BatchContext::new().parallelize(records.clone(), 2);
    let with =
        |column: &str| rdd.clone().sql::<Everything>(&format!("select * replace ({column}) from batch"))?.collect();
    assert_eq!(with("createdAt + 0 as createdAt").unwrap(), records);
    assert_eq!(with("[7, null] as lines").unwrap()[0].lines, [Some(7), None]);
    assert_eq!(with(r#"named_struct('cents', 1, 'card', 'a') as "order""#).unwrap()[0].order, records[1].order);
    assert_contains(with("createdAt + 1 as createdAt").unwrap_err(), "Arithmetic overflow");
    assert_contains(with("-1 as createdAt").unwrap_err(), "column `createdAt`");
    assert_contains(with("'Huge' as size").unwrap_err(), "column `size`: a text is no variant");
    assert_contains(with("[1] as digest").unwrap_err(), "column `digest`: a list has 1 elements instead of 4");
}

#[test]
fn a_tuple_takes_the_columns_that_its_structs_leave() {
    let run = |sql| Tables::new().dataframe(sql)?.to_rdd::<(Order, u8)>(&BatchContext::new())?.collect();
    assert_eq!(run("select 1 as cents, 7, 'a' as card").unwrap(), [(orders(&[("a", 1)]).remove(0), 7)]);
    assert_contains(run("select 1 as cents, 'a' as card").unwrap_err(), "too few columns");
    assert_contains(run("select 1 as cents, 7, 8, 'a' as card").unwrap_err(), "too many columns");
    let with_data = Tables::new().dataframe("select 'a'").unwrap().to_rdd::<Result<u8, u8>>(&BatchContext::new());
    assert_contains(with_data.unwrap_err(), "is JSON text");
}

#[test]
fn an_asynchronous_service_can_plan_and_run() {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
        let rdd = BatchContext::new().parallelize(orders(&[("a", 1)]), 1);
        assert_eq!(rdd.sql::<String>("select card from batch").unwrap().collect().unwrap(), ["a"]);
    });
}
