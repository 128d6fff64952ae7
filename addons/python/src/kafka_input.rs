//! Decodes the records of a Kafka source. With a registry, typed keys or Debezium's envelopes, `millpond._typed` parses them next.

use millpond::datum::Token;
use millpond::kafka::KafkaSource;
use millpond::schemas::value::datum::datum;
use millpond::schemas::{Debezium, Decoded, SchemaDecoder, is_unavailable};
use millpond::source::lookup::Lookups;
use millpond::source::{Decode, RecordRef};
use millpond::{BoxError, Datum, Graph, Result};

use crate::arguments::Arguments;
use crate::graph::{Stream, compose};
use crate::keys::{KeyType, Text};
use crate::sources::{bytes, details};
use crate::{documents, schemas};
use millpond::extend::KafkaSourceKeyed;

pub(crate) fn add<'g>(
    graph: &Graph<'g>,
    node: &Arguments<'_>,
    source: &Arguments<'_>,
    kafka: KafkaSource,
    plain: documents::Decode,
) -> Result<Stream<'g>> {
    let registry = source.part("registry")?.map(|registry| schemas::registry(&registry)).transpose()?;
    let part = |format: String| Part {
        schemas: registry.as_ref().filter(|_| format != "bytes").map(|one| one.decoder()),
        format,
    };
    let mut value = part(node.optional("value_format")?.unwrap_or_default());
    if let Some(reader) = source.part("reader_schema")? {
        value.schemas = value.schemas.map(|decoder| decoder.reader_schema(schemas::schema(&reader)?)).transpose()?;
    }
    let shape = match node.optional("key_format")? {
        _ if node.text("format")? != "typed" => Shape::Plain(plain, node.flag("is_optional")?),
        _ if source.flag("debezium")? => {
            Shape::Changes(registry.as_ref().map_or_else(Debezium::json, Debezium::with_registry))
        }
        Some(key) => Shape::Whole(part(key), value),
        None => Shape::Values(value),
    };
    let (name, decoder) = (
        node.text("name")?,
        Decoder {
            shape,
            has_named_key: node.flag("has_named_key")?,
            with_names: node.flag("with_names")?,
            skips: source.flag("skip_malformed")?,
        },
    );
    Ok(match source.flag("co_partitioned")? {
        true => Stream::Keyed(Text::wrap(graph.source(&name, kafka.with_decoder(WithKey(decoder)).keyed_by_decoder()))),
        false => Stream::Records(graph.source(&name, kafka.with_decoder(decoder))),
    })
}

struct Decoder {
    shape: Shape,
    with_names: bool,
    skips: bool,
    has_named_key: bool,
}

enum Shape {
    /// As for any other source, and whether a tombstone is `None`.
    Plain(documents::Decode, bool),
    Values(Part),
    Whole(Part, Part),
    Changes(Debezium<Datum, (Datum, Vec<Datum>)>),
}

/// Reads keys or values.
struct Part {
    /// Of those without the id of a schema.
    format: String,
    schemas: Option<SchemaDecoder<()>>,
}

impl Part {
    fn decode(&self, record: &RecordRef<'_>, with_names: bool) -> Result<Datum, BoxError> {
        // A topic often has plain keys beside values with a schema.
        match (self.schemas.as_ref().filter(|schemas| !record.is_key() || schemas.has_id(record)), &*self.format) {
            _ if record.value().is_none() => Ok(Datum::default()),
            (Some(schemas), _) => schemas.read(record, |decoded| match decoded {
                Decoded::Value(value) => Ok(datum(&value, with_names)),
                Decoded::Json(json, _) => {
                    documents::parse::<true>(&RecordRef::new("", 0, 0, Some(json)).with_legacy(record.legacy()))
                }
            }),
            (None, "bytes") => Ok(bytes(record.value())),
            (None, "text") => Ok(record.text()?.into()),
            (None, _) => documents::parse::<true>(record),
        }
    }

    fn lookups(&self) -> Lookups {
        self.schemas.as_ref().map(Decode::lookups).unwrap_or_default()
    }
}

impl Decoder {
    fn read(&self, record: &RecordRef<'_>) -> Result<Datum, BoxError> {
        Ok(match &self.shape {
            Shape::Plain(..) => Datum::default(),
            Shape::Values(value) => value.decode(record, self.with_names)?,
            Shape::Whole(key, value) => {
                let key =
                    key.decode(&record.key_as_value(), self.with_names).map_err(|error| format!("its key: {error}"))?;
                let parts = [&[key, value.decode(record, self.with_names)?][..], &details(record)].concat();
                compose(Token::Tuple(parts.len()), &parts)
            }
            Shape::Changes(debezium) => {
                let change = debezium.read(
                    record,
                    |named, key| {
                        Ok(if self.has_named_key {
                            datum(&key.clone().meaning(named.clone()), false)
                        } else {
                            datum(key, false)
                        })
                    },
                    |row| {
                        let omitted = row.fields().into_iter().flatten().filter(|(_, column)| is_unavailable(column));
                        Ok((datum(row, false), omitted.map(|(name, _)| Datum::from(&**name)).collect()))
                    },
                )?;
                let (row, omitted) = change.row.unwrap_or_default();
                if omitted.is_empty() {
                    Datum::pair(&change.key, &row)
                } else {
                    compose(Token::Tuple(3), &[change.key, row, crate::graph::list(&omitted)])
                }
            }
        })
    }
}

impl Decode for Decoder {
    type Item = Datum;

    fn decode(&self, record: &RecordRef<'_>) -> Result<Datum, BoxError> {
        if let Shape::Plain(decode, is_optional) = self.shape
            && !(is_optional && record.value().is_none() && !record.legacy().records.tombstone_is_malformed)
        {
            return decode(record);
        }
        let mark = |error: BoxError| {
            if self.skips { Err(error) } else { Ok(documents::marked(record, &record.explain(error))) }
        };
        Ok(documents::with_origin(&self.read(record).or_else(mark)?, record))
    }

    fn lookups(&self) -> Lookups {
        match &self.shape {
            Shape::Plain(..) => Lookups::default(),
            Shape::Values(value) => value.lookups(),
            Shape::Whole(key, value) => Lookups { key: key.lookups().value, ..value.lookups() },
            Shape::Changes(debezium) => debezium.lookups(),
        }
    }
}

/// Adds the key of a co-partitioned topic. With a `String`, as in Rust, a `map` would have to follow, which loses the partitioning.
struct WithKey(Decoder);

impl Decode for WithKey {
    type Item = (Text, Datum);

    fn decode(&self, record: &RecordRef<'_>) -> Result<Self::Item, BoxError> {
        Ok((Text::of(record.key_text()?.into())?, self.0.decode(record)?))
    }

    fn lookups(&self) -> Lookups {
        self.0.lookups()
    }
}
