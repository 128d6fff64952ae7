//! The sinks that Python can name, and how records become their keys and values.

use std::borrow::Cow;
use std::sync::OnceLock;

use millpond::datum::Token;
use millpond::kafka::{KafkaSink, Partitioner};
use millpond::objects::{ObjectSink, Parquet};
use millpond::postgres::{PostgresSink, Rows};
use millpond::sink::{CsvCells, Encode, Encoded, FileSink, IntoSink, Mirror, RecordWriter, Records, Sink, ValueOnly};
use millpond::{BatchTime, Datum, Error, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::events;
use crate::function::failed;
use crate::gil::attach;
use crate::graph::{Origins, Stream};
use crate::kafka_output::{Whole, is_output};
use crate::own_sink::OwnSink;
use crate::published::{Publisher, Target, is_member, to_json};
use crate::sources::object_files;

pub(crate) fn add(stream: Stream<'_>, node: &Arguments<'_>, origins: &Origins, is_test: bool) -> Result<()> {
    let (name, sink) = (node.text("name")?, node.part("sink")?.ok_or_else(|| unknown("sink"))?);
    let format = match sink.text("format")?.as_str() {
        "text" => Format::Text,
        "json" if node.flag("has_key")? => Format::KeyedJson,
        "json" => Format::Json,
        "csv" => Format::Csv,
        "datum" => Format::Datum,
        _ => Format::Rows { is_json: sink.flag("json_values")? },
    };
    let target = match &*sink.text("kind")? {
        "parquet" | "delta" | "iceberg" => Target::Columns,
        _ if sink.part("value_format")?.or(sink.part("key_format")?).is_some() => Target::Schema,
        _ => Target::Values,
    };
    let (upsert, trailing_limit_bytes) = (sink.optional("upsert")?, sink.optional("trailing_limit_bytes")?);
    let (batch_header, is_mirror, deletes) =
        (sink.optional("batch_header")?, sink.flag("mirror")?, sink.flag("deletes")?);
    let (own_json, has_value_schema) = (sink.flag("own_json")?, sink.part("value_format")?.is_some());
    let has_key_schema = sink.part("key_format")?.is_some();
    let (sink, whole, columns) = match &*sink.text("kind")? {
        "kafka" => {
            Whole::of(&sink, kafka(&sink)?).map(|(kafka, whole)| (AnySink(kafka.into_sink()), Some(whole), None))?
        }
        "parquet" | "delta" | "iceberg" => {
            crate::lake::sink(&sink, origins.get(&name)).map(|(sink, columns)| (sink, None, Some(columns)))?
        }
        "postgres" if is_mirror => {
            let mut table = postgres(&sink)?;
            origins.get(&name).into_iter().for_each(|origin| Mirror::<(), ()>::copies(&mut table, origin.clone()));
            (AnySink(Mirror::<(), ()>::into_mirror(table)?.0.into_sink()), None, None)
        }
        _ => (connect(&sink, format)?, None, None),
    };
    let sink = MayTrail(sink, trailing_limit_bytes);
    let takes_json = whole.as_ref().is_none_or(|whole| whole.takes_json);
    let writers = match format {
        Format::Csv => "CELLS",
        Format::Rows { .. } if target == Target::Values => "COLUMNS",
        Format::Rows { .. } => "ROWS",
        _ if own_json => "OWN_JSON",
        _ if has_value_schema && !takes_json => "ROWS",
        _ => "FIELDS",
    };
    let publisher = Publisher::new(writers, target);
    let by_fields = (writers != "ROWS" && (has_key_schema || !takes_json)).then(|| Publisher::new("ROWS", target));
    let past = Past { opening: node.optional("opening")?, known: OnceLock::new() };
    let encoder = Encoder {
        past,
        format,
        whole,
        columns,
        publisher,
        by_fields,
        upsert,
        batch_header,
        is_mirror,
        deletes,
        is_test,
    };
    // A test also keeps each record as a value of `serde_json`, which has no long integers.
    let as_bytes = |record: Datum| Datum::from(Token::Bytes(record.as_bytes()));
    let stream = match stream {
        _ if !is_test => stream,
        Stream::Events(_) | Stream::KeyedEvents(_) => Stream::Events(events::whole(stream)?.map(as_bytes)),
        _ => Stream::Records(stream.records().map(as_bytes)),
    };
    match stream {
        Stream::Events(_) | Stream::KeyedEvents(_) if encoder.batch_header.is_some() => {
            return Err(Error::configuration(format!(
                "sink `{name}`: batch_header needs into_stream() before the sink"
            )));
        }
        Stream::Events(_) | Stream::KeyedEvents(_) => events::whole(stream)?.sink(&name, Encoded(sink, encoder)),
        _ => {
            stream.records().sink_records(&name, sink, move |record, time, out| encoder.write(record, Some(time), out))
        }
    }
    Ok(())
}

pub(crate) struct AnySink(pub(crate) (Box<dyn Sink>, bool));

impl IntoSink for AnySink {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        self.0
    }
}

/// A sink, and the limit of its output if it trails.
struct MayTrail(AnySink, Option<u64>);

impl IntoSink for MayTrail {
    fn into_sink(self) -> (Box<dyn Sink>, bool) {
        self.0.into_sink()
    }

    fn trailing_limit_bytes(&self) -> Option<u64> {
        self.1
    }
}

fn connect(sink: &Arguments<'_>, format: Format) -> Result<AnySink> {
    Ok(AnySink(match sink.text("kind")?.as_str() {
        "files" => match (object_files(sink)?, format) {
            (None, Format::Text) => {
                let text = sink.set_flag(FileSink::text(sink.text("path")?), "escape", FileSink::escape)?;
                local(sink.set_flag(text, "exact", FileSink::exact)?, sink)?.into_sink()
            }
            (None, Format::Csv) => {
                let csv =
                    FileSink::csv(sink.text("path")?)
                        .separator(sink.get("separator")?)
                        .columns(sink.get::<Vec<String>>("columns")?);
                local(sink.set_flag(csv, "exact", FileSink::exact)?, sink)?.into_sink()
            }
            (None, _) => local(FileSink::json(sink.text("path")?), sink)?.into_sink(),
            (Some(files), Format::Text) => {
                let text = sink.set_flag(ObjectSink::text(files), "escape", ObjectSink::escape)?;
                objects(sink.set_flag(text, "exact", ObjectSink::exact)?, sink)?.into_sink()
            }
            (Some(files), Format::Csv) => {
                let csv = ObjectSink::csv(files)
                    .separator(sink.get("separator")?)
                    .columns(sink.get::<Vec<String>>("columns")?);
                objects(sink.set_flag(csv, "exact", ObjectSink::exact)?, sink)?.into_sink()
            }
            (Some(files), _) => objects(ObjectSink::json(files), sink)?.into_sink(),
        },
        "transactional" => OwnSink::new(sink)?.into_sink(),
        "postgres" => postgres(sink)?.into_sink(),
        other => return Err(unknown(other)),
    }))
}

pub(crate) fn postgres(sink: &Arguments<'_>) -> Result<PostgresSink> {
    let table = PostgresSink::to(sink.text("connection")?, sink.text("table")?);
    let table = sink.set::<_, Vec<String>>(table, "upsert", PostgresSink::upsert)?;
    let table = sink.set_flag(table, "patches", PostgresSink::patches)?;
    let table = sink.set_flag(table, "shared", PostgresSink::shared)?;
    let table = sink.set::<_, Vec<String>>(table, "columns", PostgresSink::columns)?;
    let table = sink.set::<_, Vec<String>>(table, "optional_columns", PostgresSink::optional_columns)?;
    let table = sink.set::<_, String>(table, "root_certificate", PostgresSink::root_certificate)?;
    let table = sink.set::<_, String>(table, "cursor_table", PostgresSink::cursor_table)?;
    let table = sink.set_duration(table, "statement_timeout", PostgresSink::statement_timeout)?;
    sink.set_duration(table, "server_timeout", PostgresSink::server_timeout)
}

fn kafka(sink: &Arguments<'_>) -> Result<KafkaSink> {
    let mut topics = sink.get::<Vec<String>>("topics")?.into_iter();
    let kafka = crate::connection::of(sink)?.sink(topics.next().unwrap_or_default()).more_topics(topics);
    let kafka = kafka.partitioner(match &*sink.text("partitioner")? {
        "murmur2" => Partitioner::Murmur2,
        "crc32" => Partitioner::Crc32,
        "fnv1a" => Partitioner::Fnv1a,
        "random" => Partitioner::Random,
        other => {
            return Err(Error::configuration(format!(
                "partitioner must be murmur2, crc32, fnv1a or random, but it is {other}"
            )));
        }
    });
    let kafka = sink.set::<_, String>(kafka, "transactional_id", KafkaSink::transactional_id)?;
    let kafka = sink.set::<_, String>(kafka, "cursor_topic", KafkaSink::cursor_topic)?;
    let kafka = sink.set::<_, String>(kafka, "offsets_group", KafkaSink::offsets_group)?;
    let kafka = sink.set_duration(kafka, "broker_timeout", KafkaSink::broker_timeout)?;
    let kafka = sink.set_flag(kafka, "at_least_once", KafkaSink::at_least_once)?;
    let kafka = sink.set_settings(sink.set_flag(kafka, "shared", KafkaSink::shared)?, KafkaSink::setting)?;
    Ok(if sink.flag("is_copy")? { Mirror::<(), ()>::into_mirror(kafka)?.0 } else { kafka })
}

fn local<E: Send + 'static>(files: FileSink<E>, sink: &Arguments<'_>) -> Result<FileSink<E>> {
    let files = sink.set_duration(files, "roll_interval", FileSink::roll_interval)?;
    let files = sink.set(files, "roll_limit_bytes", FileSink::roll_limit_bytes)?;
    sink.set(files, "part_limit_bytes", FileSink::part_limit_bytes)
}

pub(crate) fn objects<E>(objects: ObjectSink<E>, sink: &Arguments<'_>) -> Result<ObjectSink<E>> {
    let objects = sink.set(objects, "object_limit_bytes", ObjectSink::object_limit_bytes)?;
    sink.set_duration(objects, "object_interval", ObjectSink::object_interval)
}

#[derive(Clone, Copy)]
enum Format {
    /// A pair is a key and a value, as in Rust.
    Text,
    Json,
    /// Each record is a pair, whose value becomes JSON.
    KeyedJson,
    Csv,
    Rows {
        is_json: bool,
    },
    /// For a sink in Python, which gets the records back.
    Datum,
}

/// Knows whether the sink may have keys in other forms than today's.
struct Past {
    /// A `millpond._opening.Opening`.
    opening: Option<Py<PyAny>>,
    known: OnceLock<[bool; 2]>,
}

impl Past {
    fn ask(&self, method: &str) -> Result<bool> {
        let Some(opening) = &self.opening else { return Ok(false) };
        attach(|py| {
            opening
                .call_method0(py, method)
                .and_then(|answer| answer.is_truthy(py))
                .map_err(|error| failed(py, error, &[]))
        })
    }

    /// Returns whether the directory is inherited, and whether it has older rows.
    fn known(&self) -> Result<[bool; 2]> {
        if let Some(known) = self.known.get() {
            return Ok(*known);
        }
        let known = [self.ask("is_inherited")?, self.ask("has_older_rows")?];
        Ok(*self.known.get_or_init(|| known))
    }
}

struct Encoder {
    past: Past,
    format: Format,
    whole: Option<Whole>,
    columns: Option<Parquet<Datum>>,
    publisher: Publisher,
    /// For a schema that has no use for the own JSON of a class.
    by_fields: Option<Publisher>,
    upsert: Option<Vec<String>>,
    batch_header: Option<String>,
    /// Each record is a pair of what to write, and `None` if that is a removal.
    is_mirror: bool,
    /// A pair with `None` is a removal.
    deletes: bool,
    /// A test reads records as Python has made them, but still sees if they cannot be encoded.
    is_test: bool,
}

impl Encode<Datum, ValueOnly> for Encoder {
    fn encode(&self, record: &Datum, out: &mut Records) -> Result<()> {
        self.write(record, None, out)
    }
}

impl Encoder {
    fn check_keys(&self, record: &Datum) -> Result<()> {
        let [is_inherited, has_older_rows] = self.past.known()?;
        if !is_inherited && !has_older_rows {
            return Ok(());
        }
        let checked = self.keys_of(record)?.iter().try_for_each(|key| self.publisher.check_key(key, has_older_rows));
        checked.or_else(|error| if self.past.ask("is_replay")? { Ok(()) } else { Err(error) })
    }

    /// Returns the parts of a record that may be in the key of the sink.
    fn keys_of(&self, record: &Datum) -> Result<Vec<Datum>> {
        let record = &*crate::details::without(record);
        let (token, parts) = (record.reader().token()?, crate::graph::parts(record));
        let Some(columns) = &self.upsert else {
            let has_key = token == Token::Tuple(2) && !matches!(self.format, Format::Json) || is_output(record);
            return Ok(parts.into_iter().take(has_key.into()).collect());
        };
        let in_key = |(name, part): (&str, &Datum)| columns.iter().any(|column| column == name).then(|| part.clone());
        Ok(match token {
            Token::Record(names) if !is_member(names) => {
                names.split('\0').skip(1).zip(&parts).filter_map(in_key).collect()
            }
            Token::Map(_) => parts.chunks(2).filter_map(|entry| in_key((entry[0].as_str()?, &entry[1]))).collect(),
            Token::Tuple(_) | Token::List(_) => {
                parts.iter().map(|part| self.keys_of(part)).collect::<Result<Vec<_>>>()?.concat()
            }
            _ => vec![record.clone()],
        })
    }

    #[inline]
    fn write(&self, record: &Datum, batch: Option<BatchTime>, out: &mut Records) -> Result<()> {
        if self.is_test
            && let Token::Bytes(record) = record.reader().token()?
        {
            out.push(None, Some(record));
            return self.write_formatted(&Datum::from_bytes(record), batch, &mut Records::for_sink(true, false));
        }
        self.write_formatted(record, batch, out)
    }

    #[inline]
    fn write_formatted(&self, record: &Datum, batch: Option<BatchTime>, out: &mut Records) -> Result<()> {
        let pair = if self.is_mirror || self.deletes { record.as_pair() } else { None };
        out.is_removal = pair.as_ref().is_some_and(|(_, second)| second.is_null());
        let record = pair.as_ref().filter(|_| self.is_mirror).map_or(record, |(first, _)| first);
        if (self.whole.is_some() || self.upsert.is_some() || self.is_mirror) && record.records().next().is_some() {
            self.check_keys(record)?;
        }
        match (self.write_as(&self.publisher, record, batch, out), &self.by_fields) {
            (Err(_), Some(by_fields)) => self.write_as(by_fields, record, batch, out),
            (outcome, _) => outcome,
        }
    }

    #[inline]
    fn write_as(
        &self,
        publisher: &Publisher,
        record: &Datum,
        batch: Option<BatchTime>,
        out: &mut Records,
    ) -> Result<()> {
        let record = &*match self.format {
            Format::Datum => Cow::Borrowed(record),
            _ => publisher.form_of(record)?,
        };
        if let Some(columns) = &self.columns {
            return columns.encode(record, out);
        }
        let header = self.batch_header.as_ref().zip(batch).map(|(name, batch)| (name, batch.as_ms().to_string()));
        if let Some(whole) = self.whole.as_ref().filter(|whole| whole.takes(record)) {
            return whole.write(record, !matches!(self.format, Format::Json), header, out);
        }
        let pair = record.as_pair();
        let (key, value) = match (self.format, &pair) {
            (Format::Text, Some((key, value))) => (text(key)?, text(value)?),
            (Format::Text, None) => (None, text(record)?),
            (Format::KeyedJson, Some((key, value))) if value.is_null() => (text(key)?, None),
            (Format::KeyedJson, Some((key, value))) => (text(key)?, Some(to_json(value)?.into())),
            (Format::Json | Format::KeyedJson, _) => (None, Some(to_json(record)?.into())),
            (Format::Datum, _) => (None, Some(record.as_bytes().into())),
            (Format::Csv, _) => return CsvCells.encode(record, out),
            (Format::Rows { is_json }, _) => return Rows::encode_with(record, is_json, out),
        };
        let written = key.iter().fold(out.record(), RecordWriter::key);
        let written = value.iter().fold(written, RecordWriter::value);
        header.into_iter().fold(written, |written, (name, batch)| written.header(name, batch)).end();
        Ok(())
    }
}

/// Returns texts and bytes as they are, nothing for `None`, and other values as JSON.
#[inline]
pub(crate) fn text(value: &Datum) -> Result<Option<Cow<'_, [u8]>>> {
    let mut reader = value.reader();
    let mut token = reader.token()?;
    // Dates and the like are records with one text.
    if matches!(token, Token::Record(names) if !names.contains('\0'))
        && let inner @ Token::Text(_) = reader.token()?
    {
        token = inner;
    }
    Ok(match token {
        Token::Null => None,
        Token::Text(text) => Some(text.as_bytes().into()),
        Token::Bytes(bytes) => Some(bytes.into()),
        Token::Int(number) => Some(number.to_string().into_bytes().into()),
        _ => Some(to_json(value)?.into()),
    })
}
