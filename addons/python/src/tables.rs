//! Tables, and the operators that read them. Their keys can be any value.

use std::rc::Rc;

use crate::function::or_fail;
use millpond::datum::Token;
use millpond::extend::DerivedTable;
use millpond::extend::GraphInputRules;
use millpond::extend::GraphKeyForms;
use millpond::extend::MirroredTable;
use millpond::extend::RankedTable;
use millpond::extend::StreamKeyForms;
use millpond::extend::TableEdits;
use millpond::extend::TableJoinParts;
use millpond::extend::TableKeyForms;
use millpond::schemas::value::Value;
use millpond::schemas::{LACKS_EARLIER_ROW, is_unavailable};
use millpond::source::{KeyedChange, RowEdit, Stamp};
use millpond::stream::RowsForEvents;
use millpond::{BoxError, Datum, MaterializedTable, Result};

use crate::arguments::{Arguments, unknown};
use crate::graph::{Stream, Streams, compose, parts};
use crate::keys::{KeyType, Keyed};
use crate::{changes, migrations};

pub(crate) type Table<'g> = MaterializedTable<'g, Datum, Datum>;

/// A table, and whether a stream with event time joins its versions.
pub(crate) struct JoinedRows<'t, 'g>(pub(crate) &'t Table<'g>, pub(crate) bool);

impl<'g> RowsForEvents<'g, Datum, Datum> for JoinedRows<'_, 'g> {
    fn rows(&self) -> (&Table<'g>, bool) {
        (self.0, self.1)
    }
}

pub(crate) fn apply<'g>(operator: &str, node: &Arguments<'_>, streams: &mut Streams<'g>) -> Result<Stream<'g>> {
    let pairs = match (operator, streams.take(node, "input")?) {
        ("to_table", input) => {
            let (name, may_be_partial) = (node.text("name")?, node.flag("debezium")?);
            let table = match input {
                // That of a view, which gets its options here.
                Stream::Table(table) => Rc::into_inner(table).ok_or_else(|| unknown(operator))?,
                Stream::Keyed(Keyed::Any(pairs)) if node.flag("stamped")? => {
                    pairs.map(stamped).to_table(&name).ranked()
                }
                Stream::Keyed(Keyed::Any(pairs)) if may_be_partial => {
                    let (check, inherited) = (node.function("check")?, pairs.graph().inherited());
                    pairs
                        .map(move |(key, row)| {
                            if embeds_placeholder(&row) {
                                or_fail(check.of_values(["row"], [&row]));
                            }
                            let is_tuple = matches!(row.reader().token(), Ok(Token::Tuple(_)));
                            let is_whole = is_tuple && inherited.of_batch().operators.tuple_rows_are_whole;
                            Change { key, row, may_be_partial: !is_whole, stamp: Stamp::default() }
                        })
                        .to_table(&name)
                }
                // Unlike `map`, this shows that the keys stay.
                Stream::Keyed(Keyed::Any(pairs)) => {
                    pairs.map_values(|row| Some(row).filter(|row| !row.is_null())).to_table(&name)
                }
                edits => Table::of_edits(&name, edits.records().try_map(changes::edit), changes::patch)
                    .in_source(node.optional("in_source")?),
            };
            let table = node.set(
                table,
                "waits",
                |table, waits| if waits { table.loaded_first() } else { table.without_waiting() },
            )?;
            let table = node
                .set(table, "join", |table, [kind, left, right]: [String; 3]| table.joined(&kind, [&left, &right]))?;
            let table = node.set(table, "derived", |table, [kind, from]: [String; 2]| table.derived(&kind, &from))?;
            let table = node.set_duration(table, "delay", |table, delay| {
                let table = table.versioned(delay);
                let Ok(time) = node.function("valid_from") else { return table.into() };
                let time_ms = move |row: &Datum| or_fail(time.of_values(["row"], [row])).as_i64().unwrap_or(0);
                table.valid_from(move |row| time_ms(row).unsigned_abs()).into()
            })?;
            let table = node.set_flag(table, "loaded_once", Table::loaded_once)?;
            let table = node.set_flag(table, "hidden", Table::hidden)?;
            let table = node.set_flag(table, "served", Table::served)?;
            return Ok(Stream::Table(Rc::new(migrations::add_to_table(table, node)?)));
        }
        ("join_tables", Stream::Table(left)) => {
            let Stream::Table(right) = streams.take(node, "other")? else { return Err(unknown(operator)) };
            let (name, keeps) = (node.text("table")?, [node.flag("keeps_left")?, node.flag("keeps_right")?]);
            let both = match node.function("on").ok() {
                None => left.by_key(&name, &right),
                Some(on) => left.by_foreign_key(
                    &name,
                    &right,
                    std::sync::Arc::new(move |row| {
                        Some(or_fail(on.of_values(["row"], [row]).and_then(<Datum as KeyType>::of)))
                            .filter(|key| !key.is_null())
                    }),
                ),
            };
            both.map_values(move |both| match (both, keeps) {
                ((left @ Some(_), right @ Some(_)), _)
                | ((left @ Some(_), right), [true, _])
                | ((left, right @ Some(_)), [_, true]) => {
                    Datum::pair(&left.unwrap_or_default(), &right.unwrap_or_default())
                }
                _ => Datum::default(),
            })
        }
        ("mirrored", Stream::Table(table)) => {
            let sink = node.text("sink")?;
            streams.2.extend(table.origin().map(|origin| (sink.clone(), origin)));
            table.mirrored(&sink).map_values(|(row, is_removed)| Datum::pair(&row, &Token::Bool(is_removed).into()))
        }
        ("table_updates", Stream::Table(table)) if node.flag("with_before")? => table
            .differences()
            .map_values(|rows| Datum::pair(&rows.before.unwrap_or_default(), &rows.after.unwrap_or_default())),
        ("table_updates", Stream::Table(table)) => table.updates().map_values(Option::unwrap_or_default),
        (_, Stream::Keyed(Keyed::Any(pairs))) => {
            let (Stream::Table(table), keeps_left) = (streams.take(node, "other")?, node.flag("keeps_left")?) else {
                return Err(unknown(operator));
            };
            pairs.graph().joins_keys(&node.text("place")?, [pairs.key_forms(|(key, _)| key), table.key_forms()]);
            match keeps_left {
                true => pairs
                    .left_join_table(&table)
                    .map_values(|(value, row)| Datum::pair(&value, &row.unwrap_or_default())),
                false => pairs.join_table(&table).map_values(|(value, row)| Datum::pair(&value, &row)),
            }
        }
        _ => return Err(unknown(operator)),
    };
    Ok(Stream::Keyed(Keyed::Any(pairs)))
}

struct Change {
    key: Datum,
    row: Datum,
    /// Debezium leaves out large values that have not changed.
    may_be_partial: bool,
    stamp: Stamp,
}

/// Reads a result of `millpond.tables.stamped`.
fn stamped((key, value): (Datum, Datum)) -> Change {
    let [row, time, partition]: [Datum; 3] = parts(&value).try_into().unwrap_or_default();
    let time_ms = time.as_i64().and_then(|time_ms| time_ms.try_into().ok());
    let stamp = Stamp { time_ms, partition: partition.as_i64().unwrap_or(0) as u16, is_copy: false };
    Change { key, row, may_be_partial: false, stamp }
}

impl KeyedChange for Change {
    type Key = Datum;
    type Row = Datum;

    fn stamp(&self) -> Stamp {
        self.stamp
    }

    fn into_edit(self) -> Result<(Datum, RowEdit<Datum>), BoxError> {
        let edit = match self.row {
            row if row.is_null() => RowEdit::Remove,
            row if self.may_be_partial && (is_partial(&row) || completed(&row, None).is_none()) => {
                RowEdit::Patch(row.as_bytes().to_vec())
            }
            row => RowEdit::Put(row),
        };
        Ok((self.key, edit))
    }

    fn patch(row: Option<&Datum>, patch: &[u8]) -> Result<Datum, BoxError> {
        let (new, old) = (Datum::from_bytes(patch), row.ok_or(LACKS_EARLIER_ROW)?);
        let made = if is_partial(&new) { changes::patch(row, patch)? } else { completed(&new, Some(old)) };
        Ok(made.ok_or(NOT_IN_STORED_ROW)?)
    }
}

const NOT_IN_STORED_ROW: &str = "Debezium has left out a large value, and the stored row has none in the place of its placeholder. \
    Make the table directly from the source, and map the table";

/// Recognizes the columns of a row that can only be made together with the stored one.
fn is_partial(row: &Datum) -> bool {
    matches!(row.reader().token(), Ok(Token::Record(names)) if names.starts_with("millpond.errors:_Partial\0"))
}

/// Returns whether a placeholder has become part of a longer text, where nothing can replace it.
fn embeds_placeholder(row: &Datum) -> bool {
    let mut reader = row.reader();
    std::iter::from_fn(|| reader.token().ok()).any(|token| matches!(token, Token::Text(text) if text.contains("__debezium_unavailable") && !is_unavailable(&Value::Text(text.into()))))
}

/// Returns a value with the parts of `old` in place of its placeholders.
fn completed(new: &Datum, old: Option<&Datum>) -> Option<Datum> {
    let (first, places) = (new.reader().token().ok()?, columns(new));
    let is_marker =
        || millpond::schemas::value::datum::value(&mut new.reader(), 0).is_ok_and(|value| is_unavailable(&value));
    if matches!(
        first,
        Token::Text(_) | Token::Bytes(_) | Token::List(_) | Token::Tuple(_) | Token::Set(_) | Token::Map(1)
    ) && is_marker()
    {
        return old.cloned();
    }
    if places.is_empty() {
        return Some(new.clone());
    }
    let mut all = parts(new);
    if matches!(first, Token::Record(names) if names.starts_with("detailed\0")) {
        all[1] = completed(&all[1], old)?;
        return Some(compose(first, &all));
    }
    let old = old.map(crate::details::without);
    let before = old
        .as_ref()
        .map(|old| (columns(old), old))
        .filter(|(places, _)| !places.is_empty())
        .map(|(places, old)| (places, parts(old)));
    for (name, at) in places {
        let stored =
            before.as_ref().and_then(|(places, parts)| parts.get(places.iter().find(|(other, _)| *other == name)?.1));
        all[at] = completed(&all[at], stored)?;
    }
    Some(compose(first, &all))
}

/// Returns the name of each column, and its index among the parts of the row.
fn columns(row: &Datum) -> Vec<(Datum, usize)> {
    match row.reader().token() {
        Ok(Token::Record(names)) => names.split('\0').skip(1).map(Datum::from).zip(0..).collect(),
        Ok(Token::Map(_)) => parts(row).into_iter().zip(1..).step_by(2).collect(),
        Ok(Token::Tuple(count)) => (0..count).map(|at| (Datum::from(at as i64), at)).collect(),
        _ => Vec::new(),
    }
}
