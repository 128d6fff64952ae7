//! The changes of Postgres tables, as texts for `millpond.postgres`, and their effects on a table.

use millpond::datum::Token;
use millpond::postgres::{AnyChange, ChangeKind, Columns, PostgresSource};
use millpond::sink::{MirrorAll, trailing};
use millpond::source::{RowEdit, Stamp, TableEdit, TextRow};
use millpond::{BoxError, Datum, Error, ErrorKind, Graph, PostgresTables, Result, Tables};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::arguments::{Arguments, unknown};
use crate::convert::{self, Encoder};
use crate::function::{failed, result_of};
use crate::gil::attach;
use crate::graph::{Records, compose, count, list, parts};
use crate::keys::KeyType;
use crate::{lake, receivers, sinks};
use millpond::extend::{PostgresSourceTypes, StreamOrigin};

pub(crate) fn add<'g>(graph: &Graph<'g>, node: &Arguments<'_>, options: &Arguments<'_>) -> Result<Records<'g>> {
    let changes =
        receivers::add(graph, &node.text("name")?, options, source(options)?.resolve_domains().all_changes())?;
    if let Some(origin) = changes.origin() {
        let tables = node.get::<Vec<(String, Option<Vec<String>>)>>("table_fields")?;
        tables.into_iter().for_each(|(table, fields)| origin.expect_fields(Some(&table), fields));
    }
    // Unlike `map`, this lets `event_time` follow.
    Ok(changes.try_map_chunks(|chunk| chunk.iter().map(texts).collect::<Result<_>>()))
}

/// Adds a source whose rows go to its mirrors without Python.
pub(crate) fn mirror_all(graph: &Graph<'_>, node: &Arguments<'_>) -> Result<()> {
    let (name, options) = (node.text("name")?, node.part("source")?.ok_or_else(|| unknown("source"))?);
    let changes = receivers::add(graph, &name, &options, source(&options)?.all_changes())?;
    let tables = changes.as_tables(&format!("{name}.tables"));
    for sink in node.get::<Vec<Bound<'_, PyDict>>>("mirrors")?.into_iter().map(Arguments) {
        match &*sink.text("kind")? {
            "postgres" => mirror(&tables, &sink, sinks::postgres(&sink)?)?,
            "delta" => mirror(&tables, &sink, lake::delta::<TextRow>(&sink)?)?,
            _ => mirror(&tables, &sink, lake::iceberg::<TextRow>(&sink)?)?,
        }
    }
    Ok(())
}

fn mirror(tables: &Tables<'_>, options: &Arguments<'_>, sink: impl MirrorAll) -> Result<()> {
    match (options.text("name")?, options.optional("trailing_limit_bytes")?) {
        (name, Some(limit_bytes)) => tables.mirror(&name, trailing(sink).limit_bytes(limit_bytes)),
        (name, None) => tables.mirror(&name, sink),
    }
    Ok(())
}

fn source(options: &Arguments<'_>) -> Result<PostgresSource> {
    let connection = options.text("connection")?;
    let mut source = match (options.optional::<String>("schema")?, options.optional::<String>("table")?) {
        (Some(schema), _) => PostgresSource::schema(connection, schema),
        (_, Some(table)) => PostgresSource::table(connection, table),
        _ => PostgresSource::tables(connection, options.get::<Vec<String>>("tables")?),
    };
    source = options.set::<_, Vec<String>>(source, "skip_tables", PostgresSource::skip_tables)?;
    source = options.set::<_, String>(source, "slot", PostgresSource::slot)?;
    source = options.set::<_, String>(source, "publication", PostgresSource::publication)?;
    source = options.set::<_, String>(source, "root_certificate", PostgresSource::root_certificate)?;
    source = options.set::<_, Vec<String>>(source, "skip_columns", PostgresSource::skip_columns)?;
    source = options.set(source, "follow_rewrites", PostgresSource::follow_rewrites)?;
    source = options.set(source, "copy_range_rows", PostgresSource::copy_range_rows)?;
    source = options.set_duration(source, "statement_timeout", PostgresSource::statement_timeout)?;
    options.set_data_loss(source, "on_data_loss", PostgresSource::on_data_loss)
}

/// Returns what `millpond.postgres.Parser` reads, with its origin.
fn texts(any: &AnyChange) -> Result<Datum> {
    let change = any.raw()?;
    let (kind, row, detail) = match &change.kind {
        ChangeKind::Copied(row) => ("copied", Some(row), None),
        ChangeKind::Insert(row) | ChangeKind::PartialInsert(row) => ("insert", Some(row), None),
        ChangeKind::Update(row) | ChangeKind::PartialUpdate(row) => ("update", Some(row), None),
        ChangeKind::Delete => ("delete", None, None),
        ChangeKind::Truncate => ("truncate", None, None),
        ChangeKind::SchemaChanged(columns) => ("schema_changed", None, Some(columns.as_str())),
        ChangeKind::CopyStarted { gap } => ("copy_started", None, gap.as_deref()),
        ChangeKind::CopyFinished => ("copy_finished", None, None),
        _ => return Err(unknown("the kind of a change")),
    };
    let ([key, _], [row, omitted]) = (cells(Some(&change.key))?, cells(row)?);
    let [lsn, time, generation] = [change.lsn, change.time_ms, change.generation()].map(count);
    let fields = [kind.into(), key, row, omitted, any.table().into(), lsn, time, generation, or_none(detail)];
    let origin = format!("table {}, position {:X}/{:X}", any.table(), change.lsn >> 32, change.lsn as u32);
    Ok(Datum::pair(&list(&fields), &origin.as_str().into()))
}

/// Returns the columns that have a value, and the names of the omitted ones.
fn cells(columns: Option<&Columns>) -> Result<[Datum; 2]> {
    let (mut present, mut omitted) = (Vec::new(), Vec::new());
    for (name, type_id, text) in columns.map(Columns::texts).transpose()?.into_iter().flatten() {
        match text {
            Some(text) => present.push(compose(Token::Tuple(3), &[name.into(), count(type_id.into()), or_none(text)])),
            None => omitted.push(name.into()),
        }
    }
    Ok([list(&present), list(&omitted)])
}

fn or_none(text: Option<&str>) -> Datum {
    text.map(Datum::from).unwrap_or_default()
}

/// Reads a result of `millpond.postgres.edits_of`.
pub(crate) fn edit(record: Datum) -> Result<(Stamp, TableEdit<Datum, Datum>)> {
    let [kind, generation, key, row, time]: [Datum; 5] = parts(&record).try_into().map_err(|_| unknown("an edit"))?;
    let generation = generation.as_i64().unwrap_or(0) as u64;
    let stamp =
        Stamp { time_ms: time.as_i64().map(i64::unsigned_abs), partition: 0, is_copy: kind.as_str() == Some("copied") };
    let edit = match kind.as_str() {
        Some("truncate" | "copy_finished") => return Ok((stamp, TableEdit::RemoveOlder(generation))),
        Some("delete" | "partial_insert") => RowEdit::Remove,
        Some("partial_update") => RowEdit::Patch(row.as_bytes().to_vec()),
        Some("copied" | "insert" | "update") if !row.is_null() => RowEdit::Put(row),
        _ => {
            return Err(Error::new(
                ErrorKind::Program,
                format!("a Change has no row, or its kind {kind:?} is unknown"),
            ));
        }
    };
    Ok((stamp, TableEdit::Row { key: Datum::of(key)?, generation, edit }))
}

pub(crate) fn patch(row: Option<&Datum>, patch: &[u8]) -> Result<Option<Datum>, BoxError> {
    let Some(row) = row else { return Ok(None) };
    let arguments = [vec![row.clone()], parts(&Datum::from_bytes(patch))].concat();
    Ok(Some(attach(|py| {
        let call =
            || py.import("millpond._postgres")?.call_method1("patched", convert::list(py, arguments)?.to_tuple());
        result_of(&mut Encoder::default(), &call().map_err(|error| failed(py, error, &[]))?)
    })?))
}

#[pyfunction]
pub(crate) fn postgres_elements(type_id: u32, text: &str) -> Option<Vec<Option<String>>> {
    millpond::postgres::elements_of(type_id, text)
}

#[pyfunction]
pub(crate) fn postgres_interval(text: &str) -> Option<[i64; 2]> {
    millpond::postgres::seconds_and_nanos(text)
}
