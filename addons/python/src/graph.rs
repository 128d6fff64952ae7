//! Builds the engine's graph from the nodes that Python has recorded. Operators on plain records are here.

use crate::outside;
use millpond::datum::{Token, Writer};
use millpond::event::EventStream;
use millpond::extend::GraphReplacements;
use millpond::extend::GraphSteps;
use millpond::extend::StreamPieces;
use millpond::extend::StreamSlides;
use millpond::{DStream, Datum, Error, Graph, Result};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::arguments::{Arguments, unknown};
use crate::function::{failed, or_fail};
use crate::gil::attach;
use crate::keys::{self, KeyType, Keyed, with_key_type, with_pairs};
use crate::reducer::Reducer;
use crate::sources::Piece;
use crate::{columns, convert, events, keyed, migrations, sinks, sources, tables};

/// The beginning of the names of `millpond.Failed`.
const FAILED: &str = "millpond.errors:Failed\0";

pub(crate) type Records<'g> = DStream<'g, Datum>;

/// The result of a node.
pub(crate) enum Stream<'g> {
    Records(Records<'g>),
    /// The records of a queue, many in one.
    Pieces(DStream<'g, Piece>),
    Keyed(Keyed<'g>),
    /// The results of entities, each with the place of its stream.
    Placed(DStream<'g, (usize, Datum)>),
    Table(std::rc::Rc<tables::Table<'g>>),
    Events(EventStream<'g, Datum>),
    KeyedEvents(EventStream<'g, (Datum, Datum)>),
}

impl<'g> Stream<'g> {
    pub(crate) fn records(self) -> Records<'g> {
        match self {
            Stream::Records(records) => records,
            Stream::Pieces(pieces) => pieces.flat_map_into(Piece::append_to),
            Stream::Keyed(keyed) => {
                with_pairs!(keyed, pairs => pairs.map(|(key, value)| Datum::pair(&key.datum(), &value)))
            }
            Stream::Placed(results) => results.map(|(_, result)| result),
            Stream::Table(table) => table.updates().map(|(key, row)| Datum::pair(&key, &row.unwrap_or_default())),
            Stream::Events(events) => events.into_stream(),
            Stream::KeyedEvents(events) => Stream::Keyed(Keyed::Any(events.into_stream())).records(),
        }
    }
}

/// The streams that later nodes still read, by the number of their node, with the number of these readers.
#[derive(Default)]
pub(crate) struct Streams<'g>(Vec<(Option<Stream<'g>>, usize)>, crate::models::Models<'g>, pub(crate) Origins);

/// The table in a database that each mirror copies.
pub(crate) type Origins = std::collections::HashMap<String, millpond::source::OriginTable>;

impl<'g> Streams<'g> {
    /// Returns the stream that an argument of a node names.
    pub(crate) fn take(&mut self, node: &Arguments<'_>, argument: &str) -> Result<Stream<'g>> {
        let (stream, readers) = self.0.get_mut(node.get::<usize>(argument)?).ok_or_else(|| unknown(argument))?;
        *readers = readers.saturating_sub(1);
        match stream {
            _ if *readers == 0 => stream.take(),
            Some(Stream::Records(records)) => Some(Stream::Records(records.clone())),
            Some(Stream::Pieces(pieces)) => Some(Stream::Pieces(pieces.clone())),
            Some(Stream::Keyed(keyed)) => Some(Stream::Keyed(keyed.clone())),
            Some(Stream::Placed(results)) => Some(Stream::Placed(results.clone())),
            Some(Stream::Table(table)) => Some(Stream::Table(table.clone())),
            Some(Stream::Events(events)) => Some(Stream::Events(events.clone())),
            Some(Stream::KeyedEvents(pairs)) => Some(Stream::KeyedEvents(pairs.clone())),
            None => None,
        }
        .ok_or_else(|| unknown(argument))
    }
}

/// Adds all nodes to a graph. In a cluster, this runs once for each task.
pub(crate) fn describe(graph: &Graph<'_>, nodes: &[Py<PyDict>], is_test: bool) -> Result<()> {
    attach(|py| {
        let (mut streams, mut late) = (Streams::default(), None);
        for node in nodes {
            let node = Arguments(node.bind(py).clone());
            graph.next_steps(node.get("kinds")?);
            if node.text("operator")? != "functions" {
                crate::steps::declare(graph, &node)?;
            }
            let stream = match node.text("operator")?.as_str() {
                "source" => Some(match crate::channel::add(graph, &node)? {
                    Some(pushed) => Stream::Records(pushed),
                    None => sources::add(graph, &node)?,
                }),
                "dead_letters" => Some(Stream::Records(outside::dead_letters(graph, &node)?)),
                "publish" => outside::publish(streams.take(&node, "input")?.records(), &node).map(|()| None)?,
                "answer" => {
                    let source = Arguments(nodes[node.get::<usize>("requests")?].bind(py).clone());
                    crate::requests::answer(streams.take(&node, "input")?.records(), &source).map(|()| None)?
                }
                // It follows its operator directly.
                "late" => late.take().map(Stream::Records),
                "sink" => sinks::add(streams.take(&node, "input")?, &node, &streams.2, is_test).map(|()| None)?,
                "tables" => crate::changes::mirror_all(graph, &node).map(|()| None)?,
                "for_each_batch" => for_each_batch(streams.take(&node, "input")?.records(), &node).map(|()| None)?,
                operator @ ("map_with_collection" | "count_window" | "count_distinct_by_key") => {
                    Some(crate::collections::apply(operator, streams.take(&node, "input")?, &node)?)
                }
                "entities" => Some(crate::entities::add(graph, &node, &mut streams)?),
                "results_at" => {
                    let (Stream::Placed(all), own) = (streams.take(&node, "input")?, node.get::<usize>("place")?)
                    else {
                        return Err(unknown("results_at"));
                    };
                    Some(Stream::Records(all.filter_map(move |(place, result)| (place == own).then_some(result))))
                }
                operator @ ("to_table" | "join_tables" | "table_updates" | "mirrored" | "join_table") => {
                    Some(tables::apply(operator, &node, &mut streams)?)
                }
                "as_events" => Some(match streams.take(&node, "input")? {
                    Stream::Keyed(keyed) => {
                        with_pairs!(keyed, pairs => Stream::Keyed(KeyType::wrap(pairs.as_events())))
                    }
                    Stream::Events(events) => Stream::Events(events.as_events()),
                    Stream::KeyedEvents(pairs) => Stream::KeyedEvents(pairs.as_events()),
                    Stream::Records(records) => Stream::Records(records.as_events()),
                    facts @ (Stream::Pieces(_) | Stream::Placed(_) | Stream::Table(_)) => facts,
                }),
                #[cfg(feature = "sql")]
                "sql" => Some(crate::sql::apply(graph, &node, &mut streams)?),
                "discard" => {
                    discard(streams.take(&node, "input")?);
                    None
                }
                operator => Some(match streams.take(&node, "input")? {
                    Stream::Keyed(keyed) if node.flag("by_key")? => {
                        with_pairs!(keyed, pairs => keyed::apply(operator, pairs, &node, &mut streams)?)
                    }
                    // Unlike `records`, this lets `event_time` follow.
                    Stream::Keyed(Keyed::Text(pairs)) if node.flag("follows_source")? => {
                        let records = pairs.try_map_chunks(|chunk| {
                            Ok::<_, Error>(chunk.iter().map(|(key, value)| Datum::pair(&key.datum(), value)).collect())
                        });
                        apply(operator, records, &node, &mut streams)?
                    }
                    Stream::Pieces(pieces) if operator == "key" && !node.flag("whole")? => Stream::Keyed(
                        with_key_type!(node.text("key_type")?.as_str(), K => K::wrap(pieces.flat_map(|piece| or_fail(piece.into_pairs::<K>())))),
                    ),
                    input @ (Stream::Events(_) | Stream::KeyedEvents(_)) => {
                        events::apply(operator, input, &node, &mut streams, &mut late)?
                    }
                    input => apply(operator, input.records(), &node, &mut streams)?,
                }),
            };
            if let Some(n) = node.optional("top")? {
                graph.set_top(&node.text("name")?, n);
            }
            if node.flag("accumulates")? {
                graph.accumulates(&node.text("name")?);
            }
            streams.0.push((stream, node.get("readers")?));
        }
        Ok(())
    })
}

fn apply<'g>(
    operator: &str,
    records: Records<'g>,
    node: &Arguments<'_>,
    streams: &mut Streams<'g>,
) -> Result<Stream<'g>> {
    Ok(Stream::Records(match operator {
        "functions" => {
            let functions = node.function("function")?;
            let rescue = node.function("rescue").ok();
            crate::steps::declare(&records.graph(), node)?;
            records.try_map_pieces(move |chunk| functions.in_pieces(chunk, rescue.clone()))
        }
        "map_async" | "map_recorded" => outside::look_up(operator, records, node)?,
        "transform" => {
            let function = node.function("function")?;
            if node.flag("every_batch")? {
                records.graph().needs_every_batch();
            }
            records.try_map_batch(move |batch, _| function.of_chunk(&batch))
        }
        "map_batches" => {
            let function = node.function("function")?;
            columns::map_batches(records, node, move |call| call(&function))?
        }
        "with_model" => streams.1.apply(records, node)?,
        "split_errors" => {
            let wants_errors = node.flag("errors")?;
            let is_error = |record: &Datum| matches!(record.reader().token(), Ok(Token::Record(names)) if names.starts_with(FAILED));
            // Unlike `filter`, this lets `event_time` follow.
            records.try_map_chunks(move |mut chunk| {
                chunk.retain(|record| is_error(record) == wants_errors);
                Ok::<_, Error>(chunk)
            })
        }
        "key" => {
            let is_whole = node.flag("whole")?;
            return Ok(Stream::Keyed(with_key_type!(node.text("key_type")?.as_str(), K => match is_whole {
                true => K::wrap(records.try_map(|record| K::of(record).map(|key| (key, Datum::default())))),
                false => K::wrap(records.try_map(|record| keys::split::<K>(&record))),
            })));
        }
        "event_time" => return events::begin(records, node),
        "union" => match (streams.take(node, "other")?.records(), node.optional::<String>("of_any_slides")?) {
            (other, Some(name)) if other.slide() != records.slide() => records
                .named(&format!("{name}.left"), "")
                .without_slide()
                .union(other.named(&format!("{name}.right"), "").without_slide()),
            (other, _) => records.union(other),
        },
        "count" => records.count().map(count),
        "reduce" => {
            let (first, reducer) = (Reducer::of(node, "function")?, Reducer::of(node, "function")?);
            records.map(move |record| first.first(record)).reduce(move |one, other| reducer.reduce(one, other))
        }
        "window" => migrations::add(
            records.window(&node.text("name")?, node.duration("length")?, node.duration("slide")?),
            node,
        )?,
        "count_by_window" => {
            records.count_by_window(&node.text("name")?, node.duration("length")?, node.duration("slide")?).map(count)
        }
        "drop_duplicates" => {
            let part = |pair: &Datum, at| parts(pair).swap_remove(at);
            let firsts =
                records.drop_duplicates(&node.text("name")?, move |pair| part(pair, 0), node.duration("retention")?);
            firsts.map(move |pair| part(&pair, 1))
        }
        "repartition" => records.repartition(node.get("partitions")?),
        "per_task" => records.per_task(),
        "gather" => records.gather(&node.text("name")?),
        other => return Err(unknown(other)),
    }))
}

fn for_each_batch(records: Records<'_>, node: &Arguments<'_>) -> Result<()> {
    let function = node.function("function")?;
    records.for_each_rdd(move |rdd, time| {
        let records = rdd.collect()?;
        Ok(attach(|py| {
            let call = || function.bind(py).call1((convert::list(py, records)?, time.as_ms()));
            call().map(drop).map_err(|error| failed(py, error, &[]))
        })?)
    });
    Ok(())
}

/// Computes a stream only for its state.
fn discard(stream: Stream<'_>) {
    let units = match stream {
        Stream::Keyed(keyed) => with_pairs!(keyed, pairs => pairs.map(drop)),
        other => other.records().map(drop),
    };
    units.discard();
}

pub(crate) fn count(count: u64) -> Datum {
    i64::try_from(count).unwrap_or(i64::MAX).into()
}

/// Makes a value of the token that begins it, and its parts.
pub(crate) fn compose(first: Token<'_>, parts: &[Datum]) -> Datum {
    let mut writer = Writer::default();
    writer.token(first);
    parts.iter().for_each(|part| writer.datum(part));
    writer.finish()
}

pub(crate) fn list(values: &[Datum]) -> Datum {
    compose(Token::List(values.len()), values)
}

/// Returns the values of a collection that Python has made for this crate.
pub(crate) fn parts(collection: &Datum) -> Vec<Datum> {
    let mut reader = collection.reader();
    let count = reader.token().map_or(0, Token::parts);
    (0..count).map_while(|_| reader.datum().ok()).collect()
}
