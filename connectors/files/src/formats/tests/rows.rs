//! CSV as spreadsheets save it.

use chrono::{NaiveDate, NaiveDateTime};
use rust_decimal::Decimal;
use serde::Deserialize;

use super::*;

#[derive(Debug, PartialEq, Deserialize)]
struct Order {
    zip_code: String,
    cents: u32,
    note: Option<String>,
}

fn rows<T: DeserializeOwned + Send + 'static>(csv: Csv, file: impl AsRef<[u8]>) -> Outcome<T> {
    let mut format = Format::lines();
    let decoder = format.expect_csv(csv, Typed(PhantomData));
    read(&format, &decoder, file.as_ref())
}

fn cell<T: DeserializeOwned + Send + 'static>(csv: &Csv, text: &str) -> Outcome<T> {
    let (records, malformed) = rows::<(T, u8)>(csv.clone(), format!("a;b\n{text};1\n"));
    (records.into_iter().map(|(value, _)| value).collect(), malformed)
}

fn order() -> [Order; 1] {
    [Order { zip_code: "02134".into(), cents: 1250, note: None }]
}

#[test]
fn columns_are_found_by_their_header_in_every_layout() {
    for text in [
        "zip_code,cents,note\n02134,1250,\n",
        "CENTS ;Other;Zip Code\n1250.0;a,b;02134",
        "zip-code\tcents\t\n\n  \n02134\t1 250\t\n\t\t\n",
        "\"zipCode\"|\"cents\"\n\"02134\"|\"1250\"\n",
        "zip_code, other, cents\n02134, \"a,\nb\", 1250\n",
        "sep=:\nzip_code:cents\n02134:1250\n",
        "Orders, March, 2026\nCents;all\n;\nzip_code;cents\n02134;1250\n",
    ] {
        saved(text).iter().for_each(|file| assert_eq!(good(rows::<Order>(Csv::new(), file)), order(), "{text}"));
    }
    assert_eq!(good(rows::<Order>(Csv::new().columns(["cents", "zip_code"]), "1250;02134")), order());
    let renamed = Csv::new().columns(["cents", "zip_code"]).header_line(2).separator(b':');
    assert_eq!(good(rows::<Order>(renamed, "\"title\na:a\n1250:02134")), order());
}

/// Returns the error that stops even a source that skips malformed rows.
fn refusal<T: DeserializeOwned + Send + 'static>(file: &str) -> String {
    let (mut format, mut out) = (Format::lines(), Collected::<T>::new(true));
    let decoder = format.expect_csv(Csv::new(), Typed(PhantomData));
    let piece = Piece { format: &format, path: Path::new("a"), from: &Cursor::default(), bytes: file.as_bytes() };
    decoder.decode_piece(piece, &mut Chunks::new(&mut out, OnMalformed::Skip)).unwrap_err().to_string()
}

#[test]
fn without_a_type_a_header_that_would_be_a_guess_needs_its_line() {
    let maps = |csv, file: &str| json!(good(rows::<Value>(csv, file)));
    for title in ["Report\n", "My report;;;\n;;;\n", "One;;Two;\n", "Account;12\nBy;me\n\n"] {
        let (file, line) = (format!("{title}a;b;c;d\nx;007;;z\n"), title.lines().count() as u64 + 1);
        let error = refusal::<Value>(&file);
        assert!(
            error.contains(&format!("line {line} counts as the header")) && error.contains("`header_line`"),
            "{error}"
        );
        assert_eq!(maps(Csv::new().header_line(line), &file), json!([{"a": "x", "b": "007", "c": "", "d": "z"}]));
    }
    for file in ["land,2026\nx,y\n", "2026-03-04,tea\n"] {
        assert!(refusal::<Value>(file).contains("turn `header` off"), "{file}");
    }
    assert_eq!(maps(Csv::new().header_line(1), "land,2026\nx,y\n"), json!([{"land": "x", "2026": "y"}]));
    assert_eq!(maps(Csv::new(), "# From: a, b\n# To: c\na;b\nx;y\n"), json!([{"a": "x", "b": "y"}]));
    assert_eq!(maps(Csv::new(), "Name\ntea\na;b\n"), json!([{"Name": "tea"}, {"Name": "a;b"}]));
    assert_eq!(maps(Csv::new(), ",Name\nx,y\n"), json!([{"column_1": "x", "Name": "y"}]));
}

#[test]
fn a_field_without_a_column_needs_a_default() {
    assert!(refusal::<Order>("zip_code,cent\n1,2\n").contains("has no column `cents`"));
    assert_eq!(good(rows::<Order>(Csv::new(), "zip_code,cents,remark\n02134,1250,x\n")), order());
}

#[test]
fn a_repeated_header_is_left_out_and_every_other_row_is_a_record() {
    let file = "item,city\nTotal,item\nitem,city\n\"item\",\"city\"\n\"a,b\nc\",d\nitem,item\n";
    let mut format = Format::lines();
    let decoder = format.expect_csv(Csv::new(), Typed::<[String; 2]>(PhantomData));
    let found = good(decoded(&format, &decoder, &Cursor::default(), file.as_bytes()));
    assert_eq!(found, [["Total", "item"], ["a,b\nc", "d"], ["item", "item"]]);
    assert!(refusal::<Value>("item,city\ntea,Oslo\ncity,item\n").contains("line 3 is a second header"));
}

#[test]
fn quoted_cells_keep_their_line_breaks_and_errors_count_them() {
    let file = "a,b\n\"x\r\n\"\"y\"\",\",5\" nail\n1\n\"\",\"\"";
    let found = but_one(rows::<[String; 2]>(Csv::new(), file), "a, line 4, byte 24: the row has 1 cells");
    assert_eq!(found, [["x\r\n\"y\",", "5\" nail"], ["", ""]]);
}

#[test]
fn a_row_that_does_not_fit_says_why() {
    for (file, words) in [
        ("zip_code,cents,cents\n1,2,3\n", "two columns `cents`"),
        ("02134,1250\n", "set `columns`"),
        ("zip_code,cents\n1,2,5\n", "the row has 3 cells"),
        ("zip_code,cents\n1,\n", "column `cents` is empty"),
        ("zip_code,cents\n1,2.5\n", "column `cents`: it is no whole number"),
        ("zip_code,cents\n1,2.000\n", "Set `decimal_mark`"),
        ("zip_code,cents\n\"1,2\n\"3\",4\n", "does not end with one"),
        ("cents,zip_code\n1,\"2\"\"", "does not end with one"),
    ] {
        assert_eq!(but_one(rows::<Order>(Csv::new(), file), words), []);
    }
}

#[test]
fn ambiguous_numbers_need_a_decimal_mark() {
    let [point, comma] = [DecimalMark::Point, DecimalMark::Comma].map(|mark| Csv::new().decimal_mark(mark));
    for (text, csv, number) in
        [("1,250", &comma, "1.25"), ("1.250", &comma, "1250"), ("1.250", &point, "1.25"), ("1,250", &point, "1250")]
    {
        but_one(cell::<f64>(&Csv::new(), text), "Set `decimal_mark`");
        but_one(cell::<Decimal>(&Csv::new(), text), "Set `decimal_mark`");
        assert_eq!(good(cell::<f64>(csv, text)), [number.parse::<f64>().unwrap()]);
        assert_eq!(good(cell::<Decimal>(csv, text)), [number.parse().unwrap()]);
    }
    for text in [" 1234.5 ", "1,234.5", "1.2345E+03", "1234,50", "1.234,5", "1\u{a0}234,5"] {
        assert_eq!(good(cell::<Decimal>(&Csv::new(), text)), [Decimal::new(12345, 1)]);
        assert_eq!(good(cell::<f64>(&Csv::new(), text)), [1234.5]);
    }
    but_one(cell::<Decimal>(&point, "10.0000000000000000000000000001"), "would round it");
    but_one(cell::<f64>(&comma, "12.5"), "is not that of `decimal_mark`");
    assert_eq!(good(cell::<Decimal>(&point, "1.000000000000000001"))[0].to_string(), "1.000000000000000001");
}

#[test]
fn a_number_with_one_reading_needs_no_setting() {
    assert_eq!(good(cell::<Decimal>(&Csv::new(), "19,90"))[0].to_string(), "19.90");
    for text in ["1001.0", "1001,00", "1.001,0"] {
        assert_eq!(good(cell::<u32>(&Csv::new(), text)), [1001]);
    }
    assert_eq!(good(rows::<(u8, f64)>(Csv::new(), "id\tamount\n1\t1.250\n")), [(1, 1.25)]);
    but_one(cell::<f64>(&Csv::new().decimal_mark(DecimalMark::Point), "19,90"), "is not that of `decimal_mark`");
    but_one(cell::<Decimal>(&Csv::new(), "1_0"), "no underscores");
}

#[test]
fn a_reason_names_the_line_and_the_column_but_not_the_cell() {
    #[derive(Debug, Deserialize)]
    enum Size {
        Small,
    }
    let (csv, card) = (Csv::new(), "4111-1111");
    for reasons in [
        cell::<u64>(&csv, card).1,
        cell::<Decimal>(&csv, card).1,
        cell::<Size>(&csv, card).1,
        cell::<char>(&csv, card).1,
        cell::<NaiveDate>(&csv, card).1,
        cell::<Vec<u8>>(&csv, &format!("[{card}]")).1,
    ] {
        assert!(
            reasons[0].starts_with("a, line 2, byte 4: column `a`: ") && !reasons[0].contains("4111"),
            "{reasons:?}"
        );
    }
    assert!(!rows::<Order>(csv, format!("{card},5\n{card},6\n")).1.concat().contains("4111"));
}

#[test]
fn ambiguous_dates_need_an_order() {
    let day = NaiveDate::from_ymd_opt(2026, 3, 4).unwrap();
    for text in ["2026-03-04", "2026/3/4", "04.03.2026", "4 Mar 2026", "March 4, 2026"] {
        assert_eq!(good(cell::<NaiveDate>(&Csv::new(), text)), [day]);
        assert_eq!(good(cell::<String>(&Csv::new(), text)), [text]);
    }
    but_one(cell::<NaiveDate>(&Csv::new(), "03/04/2026"), "Set `date_order`");
    but_one(cell::<NaiveDate>(&Csv::new(), "04-03-26"), "four digits");
    assert_eq!(good(cell::<NaiveDate>(&Csv::new().date_order(DateOrder::DayFirst), "4/3/2026")), [day]);
    let time = cell::<NaiveDateTime>(&Csv::new().date_order(DateOrder::MonthFirst), "3/4/2026 12:05 AM");
    assert_eq!(good(time), [day.and_hms_opt(0, 5, 0).unwrap()]);
}

#[test]
fn enums_truth_values_and_flattened_structs_are_read() {
    #[derive(Debug, PartialEq, Deserialize)]
    enum Size {
        Small,
    }
    #[derive(Debug, PartialEq, Deserialize)]
    struct Outer {
        size: Size,
        paid: bool,
        #[serde(flatten)]
        order: Order,
    }
    let found = good(rows::<Outer>(Csv::new(), "size,paid,zip_code,cents,note\nSmall,TRUE,02134,1250,\n"));
    assert_eq!(found, order().map(|order| Outer { size: Size::Small, paid: true, order }));
}

#[test]
fn a_corrected_program_reads_a_planned_piece() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Corrected {
        größe: f64,
    }
    let file = b"My title\nGr\xf6\xdfe;x\n1,5;a\n2,5;b\n";
    let (mut format, mut cursor) = (Format::lines(), Cursor::default());
    format.expect_csv(Csv::new(), Typed::<Order>(PhantomData));
    assert_eq!(format.scan(&mut cursor, file, true, 1), 1);
    let csv = Csv::new().encoding(Encoding::WINDOWS_1252).decimal_mark(DecimalMark::Comma);
    let decoder = format.expect_csv(csv, Typed::<Corrected>(PhantomData));
    let (first, second) = file.split_at(cursor.offset as usize);
    assert_eq!(good(decoded(&format, &decoder, &Cursor::default(), first)), [Corrected { größe: 1.5 }]);
    assert_eq!(good(decoded(&format, &decoder, &cursor, second)), [Corrected { größe: 2.5 }]);
}
