//! The settings for what banks, databases and statistics programs export.

use chrono::{DateTime, NaiveDate, NaiveDateTime, Utc};
use serde::Deserialize;

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
struct Sale {
    item: String,
    cents: u32,
    note: Option<String>,
}

fn sale(item: &str, cents: u32, note: Option<&str>) -> Sale {
    Sale { item: item.into(), cents, note: note.map(String::from) }
}

fn export<T: DeserializeOwned + Send + 'static>(csv: &Csv, file: impl AsRef<[u8]>) -> Outcome<T> {
    let mut format = Format::lines();
    let decoder = format.expect_csv(csv.clone(), Typed(PhantomData));
    read(&format, &decoder, file.as_ref())
}

fn column<T: DeserializeOwned + Send + 'static>(csv: &Csv, cells: &[&str]) -> Outcome<T> {
    let (records, malformed) = export::<(u8, T)>(csv, format!("id\tvalue\n1\t{}\n", cells.join("\n1\t")));
    (records.into_iter().map(|(_, value)| value).collect(), malformed)
}

fn day(text: &str) -> NaiveDate {
    text.parse().unwrap()
}

#[test]
fn a_date_format_reads_its_dates() {
    for (format, text) in
        [("%d.%m.%y", "04.03.26"), ("%m/%d/%y", "3/4/26"), ("%d-%b-%y", "04-MAR-26"), ("%Y-%d-%m", "2026-04-03")]
    {
        assert_eq!(good(column::<NaiveDate>(&Csv::new().date_format(format), &[text])), [day("2026-03-04")]);
    }
    let two = Csv::new().date_format("%d.%m.%y").date_format("%Y%m%d");
    assert_eq!(good(column::<NaiveDate>(&two, &["31.12.99", "19991231"])), [day("1999-12-31"); 2]);
    assert_eq!(good(column::<String>(&two, &["31.12.99"])), ["31.12.99"]);
    assert_eq!(good(column::<u32>(&two, &["19991231"])), [19_991_231]);
    but_one(column::<NaiveDate>(&two, &["30.02.26"]), "line 2");
    let times = column::<NaiveDateTime>(&Csv::new().date_format("%d.%m.%Y %H.%M"), &["4.3.2026 12.30"]);
    assert_eq!(good(times), [day("2026-03-04").and_hms_opt(12, 30, 0).unwrap()]);
}

#[test]
fn a_short_year_needs_a_date_format() {
    for text in ["04.03.26", "3/4/26", "04-03-26"] {
        but_one(column::<NaiveDate>(&Csv::new(), &[text]), "date_format");
    }
}

#[test]
fn the_cells_of_databases_need_no_setting() {
    let (csv, noon) = (Csv::new(), day("2026-03-04").and_hms_opt(12, 0, 0).unwrap().and_utc());
    assert_eq!(good(column::<bool>(&csv, &["t", "f"])), [true, false]);
    assert_eq!(good(column::<NaiveDate>(&csv, &["2026-03-04 00:00:00"])), [day("2026-03-04")]);
    assert_eq!(good(column::<DateTime<Utc>>(&csv, &["2026-03-04 12:00:00 UTC"])), [noon]);
    but_one(column::<NaiveDate>(&csv, &["2026-03-04 00:00:01"]), "line 2");
}

#[test]
fn missing_values_are_none() {
    let csv = Csv::new().missing_values(["NA", "\\N", "-999"]);
    assert_eq!(good(column::<Option<i32>>(&csv, &["NA", "\\N", "-999", "", "-9"])), [None, None, None, None, Some(-9)]);
    assert_eq!(good(column::<Option<NaiveDate>>(&csv, &["NA"])), [None]);
    but_one(column::<i32>(&csv, &["-999"]), "line 2");
    but_one(column::<Option<i32>>(&Csv::new(), &["NA"]), "missing_values");
}

#[test]
fn a_short_row_may_omit_only_what_is_optional() {
    let (csv, file) = (Csv::new().short_rows(true), "item,cents,note,other\ntea,3,hot,x\njam,4\n");
    assert_eq!(good(export::<Sale>(&csv, file)), [sale("tea", 3, Some("hot")), sale("jam", 4, None)]);
    but_one(export::<Sale>(&Csv::new(), file), "short_rows");
    but_one(export::<Sale>(&csv, format!("{file}rye\n")), "cents");
    but_one(export::<Sale>(&csv, format!("{file}rye,5,a,b,c\n")), "5 cells");
}

#[test]
fn without_a_header_cells_go_by_position() {
    let csv = Csv::new().header(false);
    for file in saved("tea;3;hot\njam;4;\n") {
        assert_eq!(good(export::<Sale>(&csv, file)), [sale("tea", 3, Some("hot")), sale("jam", 4, None)]);
    }
    assert_eq!(good(export::<Value>(&csv, "tea,3\n")), [json!({"column_1": "tea", "column_2": "3"})]);
    assert_eq!(good(export::<(u8, u8)>(&csv, "1,2\n1,2\n")), [(1, 2); 2]);
}

#[test]
fn quotes_can_be_text_or_be_escaped_with_a_backslash() {
    let titles = ["\"Heroes\" live", "\"Open", "\"\"", "Single 12\""];
    assert_eq!(good(column::<String>(&Csv::new().quotes(Quotes::None), &titles)), titles);
    let escaped = [r#""a \"b\"""#, r#""c:\\""#, "\"d\\\"\n\te\""];
    assert_eq!(
        good(column::<String>(&Csv::new().quotes(Quotes::Backslash), &escaped)),
        ["a \"b\"", "c:\\", "d\"\n\te"]
    );
    but_one(column::<String>(&Csv::new(), &titles[..1]), "`quotes`");
}

#[test]
fn a_decomposed_accent_names_the_same_column() {
    #[derive(Deserialize)]
    struct Fee {
        #[serde(rename = "gebühr")]
        cents: Option<u8>,
    }
    assert_eq!(good(export::<Fee>(&Csv::new(), "id,GEBU\u{308}HR\n1,5\n"))[0].cents, Some(5));
}

#[test]
fn a_row_has_at_most_a_hundred_thousand_cells() {
    let (csv, row) = (Csv::new().header(false), |cells: usize| vec!["1"; cells].join(",") + "\n");
    let found = but_one(export::<Vec<u8>>(&csv, [2, 2, 100_000, 100_001].map(row).concat()), "cells");
    assert_eq!(Vec::from_iter(found.iter().map(Vec::len)), [2, 2, 100_000]);
    assert!(but_one(export::<Vec<u8>>(&csv, row(100_000)), "64 KiB").is_empty());
    assert_eq!(but_one(export::<(u8, u8)>(&Csv::new(), format!("a,b\n{}1,2\n", row(200_000))), "line 2"), [(1, 2)]);
}
