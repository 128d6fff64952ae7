//! The doubts of CSV files, and what a correction of a file or a setting does after a stop.

use std::collections::BTreeMap;

use millpond::prelude::*;
use millpond::source::{Csv, DecimalMark, Quotes};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::harness::{Way, three_ways};
use crate::support::{App, Outcome, batches};

type Cells = BTreeMap<String, String>;

#[derive(Clone, Deserialize, Serialize)]
struct Payment {
    id: u32,
    payee: String,
    #[serde(alias = "Betrag")]
    debit: Option<u32>,
}

trait Row: Clone + DeserializeOwned + Serialize + Send + Sync + 'static {
    fn line(self) -> String;
}

impl Row for Cells {
    fn line(self) -> String {
        Vec::from_iter(self.iter().map(|(name, cell)| format!("{name}={}", cell.escape_debug()))).join(" ")
    }
}

impl Row for Payment {
    fn line(self) -> String {
        format!("{} {} {:?}", self.id, self.payee, self.debit)
    }
}

impl Row for (u32, f64) {
    fn line(self) -> String {
        self.1.to_string()
    }
}

impl Row for (u32, rust_decimal::Decimal) {
    fn line(self) -> String {
        self.1.to_string()
    }
}

fn run<T: Row>(app: &App, way: Way, csv: Csv) -> Outcome {
    let files = FileSource::directory(app.path("in")).existing_files(true).quiet_time(Duration::ZERO);
    let context = app.builder(way).task_attempts(1).recovery_attempts(0).open(|graph| {
        graph.source("in", files.csv_with::<T>(csv)).map(T::line).sink("out", FileSink::text(app.path("out")));
        Ok(())
    });
    app.finish(&context?.start()?, 3)
}

fn read<T: Row>(way: Way, csv: Csv, text: &str) -> Outcome {
    let app = App::new();
    app.write("a.csv", text);
    run::<T>(&app, way, csv)
}

#[track_caller]
fn undoubted(outcome: Outcome) -> String {
    let (doubts, output) = outcome.unwrap();
    assert_eq!(doubts, Vec::new());
    output
}

#[test]
fn guessed_decimal_mark() {
    let amounts = |way, csv| read::<(u32, f64)>(way, csv, "id\tamount\n1\t1.250\n2\t980\n");
    let outputs = three_ways(Doubt::GUESSED_DECIMAL_MARK, "in", 1, |way| amounts(way, Csv::new()));
    assert_eq!(outputs, ("1.25\n980\n".into(), None));
    assert_eq!(undoubted(amounts(Way::With, Csv::new().decimal_mark(DecimalMark::Comma))), "1250\n980\n");
    let clear = read::<(u32, f64)>(Way::With, Csv::new(), "id\tamount\n1\t0.125\n2\t1.5\n");
    assert_eq!(undoubted(clear), "0.125\n1.5\n");
}

#[test]
fn doubtful_header() {
    let (bare, titled) = ("2026-03-04,tea\n2026-03-05,jam\n", "My report\nid,item\n1,tea\n");
    for (text, guessed) in [(bare, "2026-03-04=2026-03-05 tea=jam\n"), (titled, "id=1 item=tea\n")] {
        assert_eq!(three_ways(Doubt::DOUBTFUL_HEADER, "in", 1, |way| read::<Cells>(way, Csv::new(), text)).0, guessed);
    }
    for (text, csv, output) in [
        (titled, Csv::new().header_line(2), "id=1 item=tea\n"),
        (bare, Csv::new().columns(["a", "b"]), "a=2026-03-04 b=tea\na=2026-03-05 b=jam\n"),
        (bare, Csv::new().header(false), "column_1=2026-03-04 column_2=tea\ncolumn_1=2026-03-05 column_2=jam\n"),
    ] {
        let app = App::new();
        app.write("a.csv", text);
        run::<Cells>(&app, Way::With, Csv::new()).unwrap_err();
        assert_eq!(undoubted(run::<Cells>(&app, Way::With, csv)), output);
    }
}

#[test]
fn unfilled_field() {
    let pay = |way, text| read::<Payment>(way, Csv::new(), text);
    let outputs = three_ways(Doubt::UNFILLED_FIELD, "in:debit", 1, |way| pay(way, "id,payee,Debit (EUR)\n1,shop,5\n"));
    assert_eq!(outputs, ("1 shop None\n".into(), None));
    assert_eq!(undoubted(pay(Way::With, "id,payee\n1,shop\n")), "1 shop None\n");
    for text in ["id,payee,Betrag,other\n1,shop,5,x\n", "id,payee,debit,other\n1,shop,5,x\n"] {
        assert_eq!(undoubted(pay(Way::With, text)), "1 shop Some(5)\n");
    }
}

#[test]
fn missing_column() {
    let pay = |way, text| {
        let app = App::new();
        app.write("a.csv", text);
        let files = FileSource::directory(app.path("in")).existing_files(true).quiet_time(Duration::ZERO);
        let payments = files.csv::<Payment>().skip_malformed();
        app.run(way, 3, |graph, out| graph.source("in", payments).map(Payment::line).sink("out", out))
    };
    assert_eq!(three_ways(Doubt::MISSING_COLUMN, "in", 2, |way| pay(way, "id,payye\n1,shop\n2,bar\n")).0, "");
    assert_eq!(undoubted(pay(Way::With, "id,payee\n1,shop\n,bar\n3\n")), "1 shop None\n");
}

#[test]
fn an_alias_takes_no_cell_of_a_file_without_a_header() {
    assert_eq!(undoubted(read::<Payment>(Way::With, Csv::new().header(false), "1,shop,5\n")), "1 shop Some(5)\n");
}

#[test]
fn repeated_header() {
    let joined = "id,item\n1,tea\nid,item\n2,jam\n";
    let outputs = three_ways(Doubt::REPEATED_HEADER, "in", 1, |way| read::<Cells>(way, Csv::new(), joined));
    let rows = "id=1 item=tea\nid=2 item=jam\n";
    assert_eq!(outputs, (rows.into(), Some(rows.into())));
}

#[test]
fn total_row() {
    for (last, label) in [("Total", "Total"), ("\"GRAND TOTAL:\"", "GRAND TOTAL:")] {
        let text = format!("item,price\ntea,5\n{last},5\n");
        let outputs = three_ways(Doubt::TOTAL_ROW, "in", 1, |way| read::<Cells>(way, Csv::new(), &text));
        assert_eq!(outputs, (format!("item=tea price=5\nitem={label} price=5\n"), None));
    }
    undoubted(read::<Cells>(Way::With, Csv::new(), "item,price\nsum,5\nTotal Recall,5\n"));
    three_ways(Doubt::TOTAL_ROW, "in", 1, |way| {
        read::<Cells>(way, Csv::new(), "id,item,price\n1,tea,5\n,Subtotal ,5\n2,jam,5\n")
    });
}

#[test]
fn underscored_number() {
    let (guessed, prevented) = three_ways(Doubt::UNDERSCORED_NUMBER, "in", 1, |way| {
        let outcome = read::<(u32, rust_decimal::Decimal)>(way, Csv::new(), "id,amount\n1,1_0\n");
        outcome.or_else(|error| Ok((Vec::new(), error.to_string())))
    });
    assert_eq!(guessed, "10\n");
    assert!(format!("{prevented:?}").contains("no underscores"), "{prevented:?}");
}

#[test]
fn quoted_rows() {
    let titles = |way, csv| read::<Cells>(way, csv, "id\ttitle\n1\t\"Open\n2\tPlain\n3\tSingle 12\"\n");
    let (joined, _) = three_ways(Doubt::QUOTED_ROWS, "in", 1, |way| titles(way, Csv::new()));
    assert_eq!(joined, "id=1 title=Open\\n2\\tPlain\\n3\\tSingle 12\n");
    assert_eq!(undoubted(titles(Way::With, Csv::new().quotes(Quotes::Doubled))), joined);
    let apart = "id=1 title=\\\"Open\nid=2 title=Plain\nid=3 title=Single 12\\\"\n";
    assert_eq!(undoubted(titles(Way::With, Csv::new().quotes(Quotes::None))), apart);
}

#[test]
fn inner_formula() {
    let (quoted, guarded) = three_ways(Doubt::INNER_FORMULA, "out", 1, |way| {
        let (app, payment) = (App::new(), Payment { id: 1, payee: "a;=1+1;".into(), debit: Some(5) });
        let sink = FileSink::csv(app.path("out"));
        app.run(way, 1, |graph, _| graph.source("in", batches(&[&[payment]])).sink("out", sink))
    });
    assert!(quoted.contains(",\"a;=1+1;\","), "{quoted}");
    assert_eq!(guarded.unwrap().replace('"', ""), "id,payee,debit\n1,a;'=1+1;,5\n");
}

#[test]
fn each_row_of_a_corrected_file_arrives_once() {
    for way in [Way::Without, Way::With] {
        let app = App::new();
        app.write("a.csv", "id,payee\n1,a\n");
        run::<Payment>(&app, way, Csv::new()).unwrap();
        for (rows, line) in [("two,b\nthree,c\n", "a.csv, line 3"), ("2,b\nthree,c\n", "a.csv, line 4")] {
            app.write("a.csv", &format!("id,payee\n1,a\n{rows}"));
            let error = run::<Payment>(&app, way, Csv::new()).unwrap_err();
            assert!(error.to_string().contains(line), "{error}");
        }
        app.write("a.csv", "id,payee\n1,a\n2,b\n3,c\n");
        for _ in 0..2 {
            assert_eq!(undoubted(run::<Payment>(&app, way, Csv::new())), "1 a None\n2 b None\n3 c None\n");
        }
    }
}
