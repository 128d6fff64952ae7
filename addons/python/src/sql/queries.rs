//! The operators of SQL: queries on each batch, and views.

use std::rc::Rc;
use std::sync::Arc;

use arrow_schema::Schema;
use millpond::datum::Token;
use millpond::{Datum, Error, Graph, Result};
use millpond_sql::{Tables, Views};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use super::input::Input;
use super::output::Output;
use crate::arguments::Arguments;
use crate::graph::{Stream, Streams, parts};
use crate::keys::KeyType;
use crate::{events, files, keys};
use millpond::extend::GraphReadings;
use millpond_sql::extend::{ArrowTables, TableKey, ToKeys};

pub(crate) fn apply<'g>(graph: &Graph<'g>, node: &Arguments<'_>, streams: &mut Streams<'g>) -> Result<Stream<'g>> {
    let mut inputs = Vec::new();
    for (at, table) in all(node, "streams")?.enumerate() {
        inputs.push((table, streams.take(node, &format!("input_{at}"))?));
    }
    match node.optional::<String>("view")? {
        Some(name) => view(graph, &name, node, inputs),
        None => on_each_batch(node, inputs),
    }
}

fn all<'py>(node: &Arguments<'py>, name: &str) -> Result<impl Iterator<Item = Arguments<'py>>> {
    Ok(node.get::<Vec<Bound<'py, PyDict>>>(name)?.into_iter().map(Arguments))
}

fn on_each_batch<'g>(node: &Arguments<'_>, inputs: Vec<(Arguments<'_>, Stream<'g>)>) -> Result<Stream<'g>> {
    let mut tables = node.set(Tables::new(), "memory_limit_bytes", Tables::memory_limit_bytes)?;
    for (table, stream) in inputs {
        let input = Input::new(&table)?;
        let schema = input.schema.clone();
        let chunks = stream.records().try_map_chunks(move |records| input.batch(&records).map(|rows| vec![rows]));
        tables = tables.arrow_stream(&table.text("table")?, schema, chunks);
    }
    for table in all(node, "data_sets")? {
        let name = table.text("table")?;
        tables = match table.optional::<String>("format")?.as_deref() {
            Some("csv") => tables.csv_with(&name, table.text("path")?, files::csv(&table)?),
            Some("json") => tables.json(&name, table.text("path")?),
            Some(_) => tables.parquet(&name, table.text("path")?),
            None => {
                let rows = Input::new(&table)?.batch(&parts(&Datum::from_bytes(&table.get::<Vec<u8>>("records")?)))?;
                tables.arrow_data_set(&name, rows.schema(), vec![rows])
            }
        }?;
    }
    let (schema, of_empty, results) = tables.arrow_query(&node.text("query")?)?;
    let output = Output::new(&node.function("bind")?, &schema, None)?;
    for rows in of_empty {
        if let Err(error) = output.records(&rows) {
            // With its further lines, Python would raise it as the failure of a task.
            return Err(
                Error::configuration(millpond::extend::printable::first_line(&error)).context("for an empty batch")
            );
        }
    }
    Ok(Stream::Records(results.try_map(move |rows| output.records(&rows)).flat_map(|records| records)))
}

fn view<'g>(
    graph: &Graph<'g>,
    name: &str,
    node: &Arguments<'_>,
    inputs: Vec<(Arguments<'_>, Stream<'g>)>,
) -> Result<Stream<'g>> {
    let mut views =
        node.get::<Vec<String>>("retained")?.iter().fold(Views::new(), |views, name| views.retain_forever(name));
    let mut readings = Vec::new();
    for (at, (table, stream)) in inputs.into_iter().enumerate() {
        let (name, input) = (table.text("table")?, Input::new(&table)?);
        readings.extend(table.get::<Vec<(usize, String, String)>>("readings")?.into_iter().map(|one| (at, one)));
        let (schema, convert) = (input.schema.clone(), move |records: Vec<Datum>| input.batch(&records));
        views = match stream {
            Stream::Table(rows) => {
                let keys = TableKey { unique: table.optional("key")?, found_by: found_by(&table, &schema)? };
                views.table_as(&name, schema, keys, &rows, move |keys, rows| {
                    convert(keys.iter().zip(&rows).map(|(key, row)| Datum::pair(key, row)).collect())
                })
            }
            Stream::Events(_) | Stream::KeyedEvents(_) => {
                views.events_as(&name, schema, events::whole(stream)?, convert)
            }
            _ => views.stream_as(&name, schema, stream.records(), convert),
        };
    }
    let (mut planned, form) = (views.untyped(name, &node.text("query")?)?, node.text("form")?);
    if let Some(key) = node.optional::<Vec<String>>("key")? {
        planned = planned.key(key)?;
    }
    if let Ok(show) = node.function("explain") {
        let graph = graph.clone();
        planned = planned.explain(move |text| {
            show.of_values(["text"], [&text.into()]).err().into_iter().for_each(|error| graph.fail(error.to_string()));
        });
    }
    let view = if matches!(&*form, "stream" | "events") { planned.appending() } else { planned.changing() }?;
    for (_, (_, what, value)) in readings.into_iter().filter(|(input, (column, ..))| view.reads(*input, *column)) {
        graph.reads_as(name, what, &value);
    }
    let key = (form == "table").then(|| view.key_columns()).transpose()?;
    let output = Output::new(&node.function("bind")?, &view.schema(), key)?;
    Ok(match form.as_str() {
        "table" => Stream::Table(Rc::new(
            view.table(output.fields.clone(), move |rows| output.records(&rows)?.iter().map(keys::split).collect())?,
        )),
        "events" => Stream::Events(view.events(move |rows| output.records(&rows))?),
        "stream" => {
            Stream::Records(view.stream()?.try_map(move |rows| output.records(&rows)).flat_map(|records| records))
        }
        "rows" if view.only_appends() => {
            let rows = view.stream()?.try_map(move |rows| output.records(&rows)).flat_map(|records| records);
            Stream::Records(rows.map(|row| Datum::pair(&row, &Datum::default())))
        }
        _ => {
            let has_identities = form == "rows";
            let changes = view
                .weighted()?
                .try_map(move |chunk| Ok::<_, Error>(output.records(&chunk.rows)?.into_iter().zip(chunk.weights)));
            Stream::Records(changes.flat_map(|changes| changes).map(move |(row, weight)| match has_identities {
                true => Datum::pair(&row, &Datum::pair(&weight.into(), &Token::Bytes(row.as_bytes()).into())),
                false => Datum::pair(&row, &weight.into()),
            }))
        }
    })
}

/// Returns the positions of the columns of a table's key, and a function that makes keys of them.
fn found_by(table: &Arguments<'_>, schema: &Schema) -> Result<Option<(Vec<usize>, ToKeys<Datum>)>> {
    let Some(places) = table.optional::<Vec<usize>>("found_by")? else { return Ok(None) };
    let columns = Schema::new(Vec::from_iter(places.iter().map(|at| schema.field(*at).clone())));
    // Only a query that looks for such keys is refused.
    let Ok(output) = Output::new(&table.function("bind_key")?, &columns, None) else { return Ok(None) };
    Ok(Some((places, Arc::new(move |keys| output.records(&keys)?.into_iter().map(KeyType::of).collect()))))
}
