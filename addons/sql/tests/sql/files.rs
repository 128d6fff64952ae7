//! Tables of CSV and JSON keep their values.

use std::path::Path;

use millpond::BatchContext;
use millpond::source::{Csv, DateOrder, DecimalMark};
use millpond_sql::datafusion::prelude::{CsvReadOptions, JsonReadOptions, SessionConfig, SessionContext};
use millpond_sql::{Tables, ToRdd};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use crate::{Order, assert_contains, orders};

pub(crate) fn folder(files: &[(&str, &str)]) -> TempDir {
    let folder = tempfile::Builder::new().prefix("rates [1]").tempdir().unwrap();
    files.iter().for_each(|(name, text)| {
        std::fs::create_dir_all(folder.path().join(name).parent().unwrap()).unwrap();
        std::fs::write(folder.path().join(name), text).unwrap()
    });
    folder
}

pub(crate) fn rows<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    tables: millpond::Result<Tables<'_>>,
    sql: &str,
) -> Vec<T> {
    tables.unwrap().dataframe(sql).unwrap().to_rdd::<T>(&BatchContext::new()).unwrap().collect().unwrap()
}

#[test]
fn each_csv_file_is_read_by_its_own_header() {
    let files = folder(&[
        ("1.csv", "card,cents\n0042,1\n"),
        ("2 [1].csv", "\u{feff}Cents;Card;\r\n2;42;\r\n"),
        ("3.CSV", "card\tcents\r7\t3"),
        ("4.csv", ""),
    ]);
    let wanted = orders(&[("0042", 1), ("42", 2), ("7", 3)]);
    assert_eq!(rows::<Order>(Tables::new().csv("t", &files), "select * from t"), wanted);
    std::fs::write(files.path().join("5.csv"), "card,cents,note\n").unwrap();
    assert_contains(Tables::new().csv("t", &files).unwrap_err(), "5.csv has the columns card, cents, note");
    assert_eq!(rows::<Order>(Tables::new().csv_as::<Order>("t", &files, Csv::new()), "select * from t"), wanted);
}

#[test]
fn a_title_above_the_header_needs_a_type_or_the_line_of_the_header() {
    let files = folder(&[("1.csv", "My cards;;\r\n\r\nCents;Card;\r\n2;a;\r\n")]);
    assert_contains(Tables::new().csv("t", &files).unwrap_err(), "Set `header_line`");
    let with_line = Tables::new().csv_with("t", &files, Csv::new().header_line(3));
    assert_eq!(rows::<(i64, String)>(with_line, "select * from t"), [(2, "a".into())]);
    let typed = Tables::new().csv_as::<Order>("t", &files, Csv::new());
    assert_eq!(rows::<Order>(typed, "select * from t"), orders(&[("a", 2)]));
}

#[test]
fn the_last_row_counts_for_the_types() {
    let csv = format!("a,b\n{}1.9,89014103211118510721\n", "1,\n".repeat(1100));
    let json = format!("[{}{{\"a\":1.9,\"b\":89014103211118510721}}]", "{\"a\":1},".repeat(1100));
    let files = folder(&[("late.csv", &csv), ("late.json", &json)]);
    for tables in [Tables::new().csv("t", &files), Tables::new().json("t", &files)] {
        assert_eq!(
            rows::<(f64, String)>(tables, "select a, b from t where a > 1"),
            [(1.9, "89014103211118510721".into())]
        );
    }
}

#[test]
fn a_fraction_does_not_round_a_long_integer_in_its_column() {
    let files = folder(&[("a.json", r#"[{"a":9007199254740993,"b":1},{"a":0.5,"b":1.5}]"#)]);
    let found = rows::<(String, f64)>(Tables::new().json("t", &files), "select a, b from t order by b");
    assert_eq!(found, [("9007199254740993".into(), 1.0), ("0.5".into(), 1.5)]);
}

#[test]
fn an_error_names_the_file_the_line_and_the_setting() {
    let files = folder(&[
        ("a.csv", "price;day\n1;3/4/2026\n1,250;5/6/2026\n"),
        ("a.json", "{\"card\":\"a\",\"cents\":1}\n\n{oops\n"),
    ]);
    assert_contains(Tables::new().csv("t", &files).unwrap_err(), "a.csv, line 3: column `price`");
    assert_contains(Tables::new().json("t", &files).unwrap_err(), "a.json, line 3");
    let typed = Tables::new().json_as::<Order>("t", &files).unwrap().dataframe("select * from t").unwrap();
    assert_contains(typed.to_rdd::<Order>(&BatchContext::new()).unwrap_err(), "a.json, line 3");
    let tables = Tables::new().csv_with(
        "t",
        &files,
        Csv::new().decimal_mark(DecimalMark::Comma).date_order(DateOrder::DayFirst),
    );
    assert_eq!(rows::<(f64, i32)>(tables, "select price, date_part('month', day) from t"), [(1.0, 4), (1.25, 6)]);
}

/// Checkpoints have a hash of each chunk.
#[test]
fn clean_files_have_the_types_and_chunks_that_datafusion_gives_them() -> Result<(), millpond::BoxError> {
    let files = tempfile::tempdir()?;
    let row = "-1,5e-1,TRUE,2026-03-04,2026-03-04 10:00:00,,+49\n";
    for (name, count) in [("1", 8200), ("2", 1)] {
        std::fs::write(files.path().join(format!("{name}.csv")), format!("z,b,c,d,e,f,g\n{}", row.repeat(count)))?;
        std::fs::write(files.path().join(format!("{name}.json")), "{\"z\":[1],\"b\":{\"c\":5e-1}}\n".repeat(count))?;
    }
    let (path, tables) = (files.path().to_str().unwrap(), Tables::new().csv("c", &files)?.json("j", &files)?);
    tokio::runtime::Builder::new_current_thread().build()?.block_on(async {
        let session = SessionContext::new_with_config(SessionConfig::new().with_target_partitions(1));
        let csv = session.read_csv(path, CsvReadOptions::new()).await?;
        assert_eq!(tables.dataframe("select * from c")?.collect().await?, csv.clone().collect().await?);
        let json = session.read_json(path, JsonReadOptions::default()).await?;
        assert_eq!(tables.dataframe("select * from j")?.collect().await?, json.collect().await?);

        let plain = format!("{path}/a.parquet");
        csv.select_columns(&["z"])?.write_parquet(&plain, Default::default(), None).await?;
        std::fs::copy(plain, Path::new(path).join("b [1].PARQUET"))?;
        assert_eq!(rows::<i64>(Tables::new().parquet("p", path), "select sum(z) from p"), [-2 * 8201]);
        Ok(())
    })
}

#[test]
fn a_column_that_needs_a_setting_is_refused_if_the_query_reads_it() {
    for name in ["1.csv", "shop=a/1.csv"] {
        let files = folder(&[(
            name,
            "card,day
7,03/04/2026
",
        )]);
        assert_eq!(rows::<i64>(Tables::new().csv("t", &files), "select card from t"), [7]);
        for sql in ["select * from t", "select card from t where day <> ''"] {
            assert_contains(Tables::new().csv("t", &files).unwrap().dataframe(sql).unwrap_err(), "Set `date_order`");
        }
    }
}

#[test]
fn fractions_are_decimals_unless_they_have_an_exponent() {
    let json = r#"[{"note":"a\",2.5e0,","price":2.50,"rate":1e-3},{"price":100,"rate":0.5}]"#;
    let files = folder(&[
        (
            "1.csv",
            "price,rate
2.50,1e-3
100,0.5
",
        ),
        ("1.json", json),
    ]);
    let sql =
        "select concat(round(min(price) * cast('1.19' as decimal(3, 2)), 2), ' ', arrow_typeof(min(rate))) from t";
    for read in [Tables::csv, Tables::json] {
        assert_eq!(rows::<String>(read(Tables::new(), "t", &files), sql), ["2.98 Float64"]);
    }
}

#[test]
fn a_decimal_comma_between_semicolons_needs_no_setting() {
    let files = folder(&[(
        "1.csv",
        "item;price
tea;19,90
cake;2,50
",
    )]);
    assert_eq!(rows::<String>(Tables::new().csv("t", &files), "select concat(sum(price)) from t"), ["22.40"]);
}

#[test]
fn json_lines_are_read_beside_json() {
    let files = folder(&[
        ("1.json", r#"{"n":1}"#),
        (
            "2.jsonl",
            "{\"n\":2}
{\"n\":3}
",
        ),
        ("3.NDJSON", r#"{"n":4}"#),
    ]);
    assert_eq!(rows::<i64>(Tables::new().json("t", &files), "select sum(n) from t"), [10]);
}

#[test]
fn a_column_of_times_with_offsets_has_a_zone() {
    let files = folder(&[(
        "1.csv",
        "sold,due
2026-01-15T23:30:00Z,2026-01-15 23:30:00
2026-01-15 10:00:00.5+01:00,
",
    )]);
    let sql = "select concat(max(date_part('day', sold at time zone 'Europe/Berlin')), ' ', max(due)) from t";
    assert_eq!(rows::<String>(Tables::new().csv("t", &files), sql), ["16 2026-01-15T23:30:00"]);
}
