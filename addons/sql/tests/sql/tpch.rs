//! TPC-H over Parquet files, against DuckDB on the same files. `MILLPOND_TPCH_SCALE` sets the scale factor.

use std::process::Command;

use millpond::BatchContext;
use millpond_chaos::{python_package, query_files};
use millpond_sql::datafusion::arrow::datatypes::DataType;
use millpond_sql::datafusion::prelude::{Expr, cast, concat_ws, lit};
use millpond_sql::{Tables, ToRdd};

const TABLES: [&str; 5] = ["customer", "lineitem", "orders", "part", "supplier"];

/// An average of decimals has six places in DataFusion, and is a float in DuckDB.
fn is_same(ours: &str, theirs: &str) -> bool {
    ours == theirs || matches!((ours.parse::<f64>(), theirs.parse::<f64>()), (Ok(a), Ok(b)) if (a - b).abs() < 1e-6)
}

#[test]
fn tpch_queries_of_one_or_two_tables_have_the_results_of_duckdb() {
    let place = tempfile::tempdir().unwrap();
    let scale = std::env::var("MILLPOND_TPCH_SCALE").unwrap_or("0.01".into());
    let mut generator = Command::new(python_package("tpchgen-cli", "4.0.0").unwrap().join("bin/tpchgen-cli"));
    generator.args(["parquet", "--quiet", "--scale-factor", &scale, "--tables", &TABLES.join(",")]).current_dir(&place);
    assert!(generator.status().unwrap().success());

    let (mut tables, mut views) = (Tables::new(), String::new());
    for name in TABLES {
        let path = place.path().join(name).with_extension("parquet");
        tables = tables.parquet(name, &path).unwrap();
        views += &format!("create view {name} as from '{}';\n", path.display());
    }
    let queries: Vec<&str> = include_str!("tpch.sql").split_terminator(";\n").collect();
    assert_eq!(queries.len(), 10);
    for sql in queries {
        let frame = tables.dataframe(sql).unwrap();
        let texts = frame.schema().columns().into_iter().map(|column| cast(Expr::Column(column), DataType::Utf8));
        let lines = frame.select([concat_ws(lit("\t"), texts.collect())]).unwrap();
        let ours = lines.to_rdd::<String>(&BatchContext::new()).unwrap().collect().unwrap();
        let theirs = query_files(&format!("{views}{sql}")).unwrap();

        let ours: Vec<&str> = ours.iter().flat_map(|line| line.split('\t')).collect();
        let theirs: Vec<&str> = theirs.lines().flat_map(|line| line.split('\t')).collect();
        let are_same = ours.len() == theirs.len() && ours.iter().zip(&theirs).all(|(a, b)| is_same(a, b));
        assert!(are_same && !ours.is_empty(), "{sql}\n{ours:?}\n{theirs:?}");
    }
}
