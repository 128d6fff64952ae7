//! The sources that Python can name, and the queue that it feeds itself.

use std::sync::Arc;

use millpond::datum::Token;
use millpond::kafka::{KafkaSource, StartingOffsets};
use millpond::objects::ObjectFiles;
use millpond::source::{self, QueueSource, RecordRef};
use millpond::{Datum, Graph, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::columns::Rows;
use crate::convert::Encoder;
use crate::documents::{self, Decode};
use crate::function::raised;
use crate::graph::{Stream, compose};
use crate::keys::{self, KeyType};
use crate::{files, own_sources, receivers};

const KAFKA_RECORD: Token<'_> =
    Token::Record("millpond.kafka:KafkaRecord\0key\0value\0topic\0partition\0offset\0timestamp_ms\0headers");
/// Maximum number of records that a queue hands over as one.
const PIECE_RECORDS: usize = 1024;
/// Number of tasks that read a batch of a queue.
const QUEUE_PARTITIONS: usize = 8;

pub(crate) fn add<'g>(graph: &Graph<'g>, node: &Arguments<'_>) -> Result<Stream<'g>> {
    let (name, source) = (node.text("name")?, node.part("source")?.ok_or_else(|| unknown("source"))?);
    let decode: Decode = match node.text("format")?.as_str() {
        "text" => |record| Ok(record.text()?.into()),
        "bytes" => |record| Ok(bytes(record.value())),
        "json" => match (source.flag("skip_malformed")?, node.flag("as_text")?) {
            (true, true) => documents::read::<true>,
            (true, false) => documents::read::<false>,
            (false, true) => documents::read_or_mark::<true>,
            (false, false) => documents::read_or_mark::<false>,
        },
        "datum" => |record| Ok(Datum::from_bytes(record.value().unwrap_or_default())),
        _ => |record| Ok(kafka_record(record)),
    };
    Ok(Stream::Records(match source.text("kind")?.as_str() {
        "files" => graph.source(&name, files::source(node, &source, decode)?),
        "kafka" => return crate::kafka_input::add(graph, node, &source, kafka(&source)?, decode),
        "partitioned" => graph.source(&name, own_sources::partitioned(&source, own_sources::decoder(node, decode)?)?),
        "receiver" => {
            let receiver = own_sources::receiver(&source)?.decode(own_sources::decoder(node, decode)?);
            receivers::add(graph, &name, &source, receiver)?
        }
        "postgres" => crate::changes::add(graph, node, &source)?,
        "socket" => receivers::add(graph, &name, &source, receivers::socket(&source)?.decode(decode))?,
        "http" => receivers::add(graph, &name, &source, receivers::http(&source)?.raw().decode(decode))?,
        "kinesis" => receivers::add(graph, &name, &source, receivers::kinesis(&source)?.raw().decode(decode))?,
        "mqtt" => receivers::add(graph, &name, &source, receivers::mqtt(&source)?.raw().decode(decode))?,
        "queue" => {
            let queue = source.get::<Bound<'_, Queue>>("queue")?;
            let pieces = QueueSource::one_at_a_time(&queue.get().0).partitions(QUEUE_PARTITIONS).replayable();
            return Ok(Stream::Pieces(graph.source(&name, pieces)));
        }
        other => return Err(unknown(other)),
    }))
}

pub(crate) fn bytes(bytes: Option<&[u8]>) -> Datum {
    bytes.map_or(Token::Null, Token::Bytes).into()
}

fn kafka_record(record: &RecordRef<'_>) -> Datum {
    compose(KAFKA_RECORD, &[&[bytes(record.key()), bytes(record.value())][..], &details(record)].concat())
}

/// Returns the fields of a whole record after its key and its value.
pub(crate) fn details(record: &RecordRef<'_>) -> [Datum; 5] {
    let headers: Vec<Datum> = record.headers().map(|(name, value)| Datum::pair(&name.into(), &bytes(value))).collect();
    let (time, headers) =
        (record.timestamp_ms().map(Datum::from).unwrap_or_default(), compose(Token::Tuple(headers.len()), &headers));
    [record.topic().into(), i64::from(record.partition()).into(), record.offset().into(), time, headers]
}

/// Returns the files at a URL, or `None` for a local path.
pub(crate) fn object_files(connector: &Arguments<'_>) -> Result<Option<ObjectFiles>> {
    let path = connector.text("path")?;
    path.contains("://").then(|| connector.set_settings(ObjectFiles::at(path), ObjectFiles::setting)).transpose()
}

fn kafka(source: &Arguments<'_>) -> Result<KafkaSource> {
    let brokers = crate::connection::of(source)?;
    let kafka = match (source.optional::<String>("pattern")?, source.optional::<Vec<(String, i32)>>("assign")?) {
        (Some(pattern), _) => brokers.subscribe_pattern(pattern),
        (_, Some(partitions)) => brokers.assign(partitions),
        _ => brokers.subscribe(source.get::<Vec<String>>("topics")?),
    };
    let kafka = source.set_flag(kafka, "from_latest", |kafka| kafka.starting_offsets(StartingOffsets::Latest))?;
    let kafka = source.set(kafka, "from_ms", |kafka, ms| kafka.starting_offsets(StartingOffsets::ByTimestamp(ms)))?;
    let kafka =
        source.set(kafka, "continue_group", |kafka, group| kafka.starting_offsets(StartingOffsets::OfGroup(group)))?;
    let kafka = source.set_flag(kafka, "skip_malformed", KafkaSource::skip_malformed)?;
    let kafka = source.set(kafka, "max_rate_per_partition", KafkaSource::max_rate_per_partition)?;
    let kafka = source.set_duration(kafka, "broker_timeout", KafkaSource::broker_timeout)?;
    let kafka = source.set_data_loss(kafka, "on_data_loss", KafkaSource::on_data_loss)?;
    let kafka = source.set_flag(kafka, "keep_records_in_log", KafkaSource::keep_records_in_log)?;
    let kafka =
        source.set(kafka, "from_offsets", |kafka, given| kafka.starting_offsets(StartingOffsets::Given(given)))?;
    let kafka = source.set_flag(kafka, "read_uncommitted", KafkaSource::read_uncommitted)?;
    let kafka = source.set(kafka, "max_records_per_partition", KafkaSource::max_records_per_partition)?;
    let kafka = source.set(kafka, "min_records_per_partition", KafkaSource::min_records_per_partition)?;
    let kafka = source.set(kafka, "consumers", KafkaSource::consumers)?;
    let kafka = source.set_duration(kafka, "discovery_interval", KafkaSource::discovery_interval)?;
    source.set_settings(kafka, KafkaSource::setting)
}

/// Batches in memory.
#[pyclass(frozen, module = "millpond._millpond")]
#[derive(Default)]
pub(crate) struct Queue(source::Queue<Piece>);

#[derive(Clone)]
pub(crate) enum Piece {
    Records(Arc<[Datum]>),
    /// The task that reads them converts them.
    Rows(Rows),
}

impl Piece {
    /// Returns the records as keys and values.
    pub(crate) fn into_pairs<K: KeyType>(self) -> Result<Vec<(K, Datum)>> {
        let mut pairs = Vec::with_capacity(PIECE_RECORDS);
        if let Piece::Rows(rows) = &self
            && let Some(tokens) = rows.as_pairs()
        {
            for [key, value] in tokens {
                pairs.push((K::of_token(key)?, value.into()));
            }
            return Ok(pairs);
        }
        let mut records = Vec::new();
        self.append_to(&mut records);
        records.iter().map(keys::split).collect()
    }

    pub(crate) fn append_to(self, records: &mut Vec<Datum>) {
        match self {
            Piece::Records(piece) => records.extend_from_slice(&piece),
            Piece::Rows(rows) => rows.append_to(records),
        }
    }
}

#[pymethods]
impl Queue {
    #[new]
    fn new() -> Self {
        Queue::default()
    }

    fn push(&self, records: Vec<Bound<'_, PyAny>>) -> PyResult<()> {
        let mut encoder = Encoder::default();
        let pieces = records
            .chunks(PIECE_RECORDS)
            .map(|piece| piece.iter().map(|record| encoder.datum(record)).collect::<PyResult<_>>().map(Piece::Records));
        self.0.push(pieces.collect::<PyResult<_>>()?);
        Ok(())
    }

    /// The arguments are those of [`Rows::of_stream`].
    fn push_arrow(&self, py: Python<'_>, stream: &[u8], shape: &str) -> PyResult<()> {
        let batches = Rows::of_stream(stream, shape).map_err(|error| raised(py, &error))?;
        self.0.push(batches.iter().flat_map(|rows| rows.pieces(PIECE_RECORDS)).map(Piece::Rows).collect());
        Ok(())
    }

    fn waiting(&self) -> usize {
        self.0.waiting()
    }
}
