//! A pipeline with any views over the stream `s`, the events `e`, and the tables `t` and `u`. Results are lines of text.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use millpond::event::Watermarks;
use millpond::prelude::*;
use millpond::{Builder, Result};
use millpond_sql::Views;
use millpond_sql::datafusion::arrow::array::{ArrayRef, RecordBatch};
use millpond_sql::datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use millpond_testkit::{Collection, TestPond, json};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::Order;

pub(super) const INPUTS: [&str; 4] = ["s", "e", "t", "u"];
/// How far the watermark is behind the newest event.
pub(super) const DELAY_MS: u64 = 2500;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Item {
    pub a: Option<i64>,
    pub b: i32,
    pub c: Option<String>,
    pub d: Option<Decimal>,
    pub f: Option<f64>,
    pub ts: DateTime<Utc>,
    pub list: Vec<i64>,
}

/// A key with its new row. Streams ignore the key.
pub(super) type Edit = (i64, Option<Item>);
/// A row with its weight.
pub(super) type Change = (String, i64);

pub(super) fn put(key: i64, c: &str, a: impl Into<Option<i64>>) -> Edit {
    (key, Some(Item { a: a.into(), c: Some(c.into()), ..Item::default() }))
}

pub(super) fn event(second: i64, c: &str) -> Edit {
    (0, put(0, c, 1).1.map(|item| Item { ts: DateTime::from_timestamp(second, 0).unwrap(), ..item }))
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Form {
    Weighted,
    Stream,
    TableIfKeyed,
    StreamIfAppending,
    /// A table of `Order`s by `card`, which is served, mirrored to `NAME-copy`, and an input of later views.
    Orders,
}

#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub name: String,
    pub form: Form,
    pub sql: String,
}

pub(super) fn view(name: &str, form: Form, sql: &str) -> Definition {
    Definition { name: name.into(), form, sql: sql.into() }
}

/// A renamed view keeps its sinks.
pub(super) fn sink(view: &str, kind: &str) -> String {
    format!("{}-{kind}", view.trim_start_matches("renamed_"))
}

/// Numbers have no padding, and times are seconds since 1970.
pub(super) fn lines(rows: &RecordBatch) -> Vec<String> {
    let options =
        FormatOptions::new().with_null("null").with_timestamp_format(Some("%s")).with_timestamp_tz_format(Some("%s"));
    let cell = |column: &ArrayRef, at| {
        let text = ArrayFormatter::try_new(column, &options).unwrap().value(at).to_string();
        match if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text } {
            "-0" => "0".to_owned(),
            text => text.to_owned(),
        }
    };
    (0..rows.num_rows())
        .map(|at| Vec::from_iter(rows.columns().iter().map(|column| cell(column, at))).join(" "))
        .collect()
}

/// Returns the sorted rows that remain after these changes.
pub(super) fn remaining(changes: impl IntoIterator<Item = Change>) -> Vec<String> {
    let mut counts = BTreeMap::<String, i64>::new();
    changes.into_iter().for_each(|(row, weight)| *counts.entry(row).or_default() += weight);
    let copies =
        |(row, count)| if count < 0 { vec![format!("{count} times {row}")] } else { vec![row; count as usize] };
    counts.into_iter().flat_map(copies).collect()
}

pub(super) fn fed<'g>(graph: &Graph<'g>, name: &str) -> DStream<'g, Edit> {
    graph.source(name, KafkaSource::subscribe("unused", [name]).json::<Edit>())
}

/// Returns the changes of each view.
pub(super) fn describe<'g>(
    [s, e, t, u]: [DStream<'g, Edit>; 4],
    views: &[Definition],
) -> Result<Vec<DStream<'g, Change>>> {
    let watermarks = Watermarks::bounded_out_of_orderness(milliseconds(DELAY_MS)).at_most_ahead(Duration::MAX);
    let e =
        e.event_time("time", |edit| edit.1.as_ref().unwrap().ts.timestamp_millis() as u64, watermarks.stand_still());
    let (s, e) = (s.map(|edit| edit.1.unwrap()), e.map(|edit| edit.1.unwrap()));
    let (t, u) = (t.to_table("t-rows"), u.to_table("u-rows"));
    let (mut results, mut earlier) = (Vec::new(), Vec::<(&str, _)>::new());
    for Definition { name, form, sql } in views {
        let inputs = Views::new().stream("s", s.clone())?.events("e", e.clone())?.table("t", &t)?.table("u", &u)?;
        let mut inputs = inputs.retain_forever("s").retain_forever("e");
        for (name, table) in &earlier {
            inputs = inputs.table(name, table)?;
        }
        if *form == Form::Orders {
            let table = inputs.view::<Order>(name, sql)?.key(["card"])?.table::<String>()?.served();
            table.mirror(&sink(name, "copy"), KafkaSink::to("unused", name));
            results.push(table.weighted().map(|(_, (row, weight))| (format!("{} {}", row.card, row.cents), weight)));
            earlier.push((name.as_str(), table));
            continue;
        }
        let view = inputs.untyped(name, sql)?.changing()?;
        results.push(match (form, view.only_appends(), view.key_columns().map(<[_]>::to_vec)) {
            (Form::Stream, ..) | (Form::StreamIfAppending, true, _) => {
                view.stream()?.flat_map(|rows| lines(&rows).into_iter().map(|row| (row, 1)))
            }
            (Form::TableIfKeyed | Form::StreamIfAppending, _, Ok(key)) => {
                let fields = (0..view.schema().fields().len()).map(|at| (at.to_string(), at)).collect();
                let pairs = move |rows: RecordBatch| {
                    Ok(lines(&rows.project(&key).unwrap()).into_iter().zip(lines(&rows)).collect())
                };
                view.table(fields, pairs)?.weighted().map(|(_, change)| change)
            }
            _ => view.weighted()?.flat_map(|chunk| lines(&chunk.rows).into_iter().zip(chunk.weights)),
        });
    }
    Ok(results)
}

pub(super) fn pipeline(graph: &Graph<'_>, views: &[Definition]) -> Result<()> {
    for (changes, view) in describe(INPUTS.map(|name| fed(graph, name)), views)?.into_iter().zip(views) {
        changes.sink(&sink(&view.name, "out"), Collection::new().sink());
    }
    Ok(())
}

/// Returns the rows of a view, as a reader of its changes has them.
pub(super) fn rows(pond: &mut TestPond, view: &str) -> Vec<String> {
    remaining(pond.output(&sink(view, "out")).values.into_iter().map(|change| serde_json::from_value(change).unwrap()))
}

pub(super) struct Program {
    pub pond: TestPond,
    /// The views of the next start.
    pub views: Rc<RefCell<Vec<Definition>>>,
}

impl Program {
    pub(super) fn new(views: &[Definition], settings: impl Fn(Builder) -> Builder + 'static) -> Self {
        let views = Rc::new(RefCell::new(views.to_vec()));
        let current = views.clone();
        Program { pond: TestPond::with(move |graph| pipeline(graph, &current.borrow()), settings), views }
    }

    pub(super) fn feed(&mut self, input: &str, edits: &[Edit]) -> &mut Self {
        self.pond.feed(input, edits.iter().map(json));
        self
    }

    /// Runs a batch, and compares the rows of each view, which have commas between them.
    #[track_caller]
    pub(super) fn expect(&mut self, expected: &[&str]) {
        self.pond.tick();
        let views = self.views.borrow();
        let found = Vec::from_iter(views.iter().map(|view| rows(&mut self.pond, &view.name).join(", ")));
        assert_eq!(found, expected, "{views:?}");
    }
}
