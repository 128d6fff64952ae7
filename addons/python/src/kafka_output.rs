//! Encodes the records of a Kafka sink that has schemas, and those that are a `KafkaOutput`.

use millpond::datum::Token;
use millpond::kafka::{Formats, KafkaOutput, KafkaSink};
use millpond::schemas::SchemaFormat;
use millpond::schemas::value::{Value, datum};
use millpond::sink::{Encode, Encoded, Format, Records};
use millpond::{Datum, Error, ErrorKind, Result};

use crate::arguments::Arguments;
use crate::details::without;
use crate::published::to_json;
use crate::{graph, schemas, sinks};

/// The beginning of the names of `millpond.KafkaOutput`.
const OUTPUT: &str = "millpond.records:KafkaOutput\0";

pub(crate) struct Whole {
    formats: Formats<Part, Part>,
    has_schema: bool,
    pub(crate) takes_json: bool,
}

struct Part {
    schema: Option<SchemaFormat>,
    is_json: bool,
}

impl Whole {
    pub(crate) fn of(sink: &Arguments<'_>, kafka: KafkaSink) -> Result<(KafkaSink, Whole)> {
        let schema = |name| sink.part(name)?.map(|format| schemas::format(&format)).transpose();
        let keys = Part { schema: schema("key_format")?, is_json: false };
        let values = Part { schema: schema("value_format")?, is_json: sink.text("format")? == "json" };
        let has_schema = keys.schema.is_some() || values.schema.is_some();
        let takes_json = values.schema.as_ref().is_none_or(SchemaFormat::takes_json);
        let Encoded(kafka, formats) = kafka.records(keys, values);
        Ok((kafka, Whole { formats, has_schema, takes_json }))
    }

    #[inline]
    pub(crate) fn takes(&self, record: &Datum) -> bool {
        self.has_schema || is_output(record)
    }

    pub(crate) fn write(
        &self,
        record: &Datum,
        has_pairs: bool,
        header: Option<(&String, String)>,
        out: &mut Records,
    ) -> Result<()> {
        let output = match record.as_pair().filter(|_| has_pairs) {
            _ if is_output(record) => output(&graph::parts(record))
                .ok_or_else(|| Error::new(ErrorKind::Program, "a KafkaOutput was changed after it was made"))?,
            Some((key, value)) => KafkaOutput::new(key, value),
            None => KafkaOutput::without_key(record.clone()),
        };
        self.formats.encode(&header.into_iter().fold(output, |output, (name, value)| output.header(name, value)), out)
    }
}

pub(crate) fn is_output(record: &Datum) -> bool {
    matches!(record.reader().token(), Ok(Token::Record(names)) if names.starts_with(OUTPUT))
}

/// The class has checked its fields.
fn output(fields: &[Datum]) -> Option<KafkaOutput<Datum, Datum>> {
    let [key, value, headers, topic, partition, timestamp_ms, unchecked] = fields else { return None };
    let number =
        |field: &Datum| if let Ok(Token::Int(number)) = field.reader().token() { Some(number as u64) } else { None };
    let header = |header: Datum| {
        let (name, value) = header.as_pair()?;
        Some((name.as_str()?.to_owned(), sinks::text(&without(&value)).ok()?.map(Vec::from)))
    };
    let mut output = KafkaOutput::new(key.clone(), value.clone());
    output.headers = graph::parts(headers).into_iter().map(header).collect::<Option<_>>()?;
    for (name, value) in graph::parts(unchecked).into_iter().filter_map(header) {
        output = output.header_unchecked(name, value.unwrap_or_default());
    }
    (output.topic, output.timestamp_ms) = (topic.as_str().map(str::to_owned), number(timestamp_ms));
    output.partition = number(partition).map(|number| number.try_into().unwrap_or(u32::MAX));
    Some(output)
}

impl Format<Datum> for Part {
    fn encodes(&self, value: &Datum) -> bool {
        self.schema.is_some() || self.is_json || !matches!(value.reader().token(), Ok(Token::Bytes(_)))
    }

    fn write(&self, value: &Datum) -> Result<Option<Vec<u8>>> {
        Ok(Some(match &self.schema {
            _ if value.is_null() => return Ok(None),
            Some(schema) if schema.takes_json() => {
                schema.write_value(&Value::Bytes(to_json(&without(value))?.into()))?
            }
            Some(schema) => {
                let value = datum::value(&mut value.reader(), 0);
                schema.write_value(&value.map_err(|error| Error::of_function("a record cannot be encoded", error))?)?
            }
            None if self.is_json => to_json(&without(value))?,
            None => return Ok(sinks::text(&without(value))?.map(Vec::from)),
        }))
    }

    fn complete(&self, topic: &str, is_key: bool, written: &mut [u8]) -> Result<()> {
        self.schema.as_ref().map_or(Ok(()), |schema| Format::<()>::complete(schema, topic, is_key, written))
    }
}
