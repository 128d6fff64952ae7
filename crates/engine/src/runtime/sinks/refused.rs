//! The rows of a committed batch that a sink refuses. They are numbered from 1 within their batch.

use std::collections::BTreeSet;

use millpond_connector::error::{Error, Result};
use millpond_connector::remedy::COMMAND;
use millpond_connector::sink::Records;
use millpond_connector::source::MalformedRecord;
use millpond_connector::time::BatchTime;

use crate::protocol::admin::{GivenOrder, Order};

/// Returns the name of a row in messages and orders.
pub(crate) fn origin(batch: BatchTime, row: u64) -> String {
    format!("{}/{row}", batch.as_ms())
}

/// Returns the row of a batch that an order names, if any.
pub(crate) fn named_by(given: &GivenOrder, sink: &str, batch: BatchTime) -> Option<u64> {
    let Order::Skip { source, record } = &given.order else { return None };
    let row = record.rsplit_once('/')?.1.parse().ok()?;
    (source == sink && *record == origin(batch, row)).then_some(row)
}

/// Keeps the rows up to the `last` that are not skipped. `seen` counts the rows of all pieces so far.
pub(crate) fn retain(records: &mut Records, seen: &mut u64, skipped: &BTreeSet<u64>, last: u64) {
    records.retain(|| {
        *seen += 1;
        !skipped.contains(seen) && *seen <= last
    });
}

/// Returns a row as a dead letter without a reason, if it is in this piece. `seen` counts the rows of all pieces so far.
pub(crate) fn letter(records: &Records, seen: &mut u64, batch: BatchTime, row: u64) -> Option<MalformedRecord> {
    let first = std::mem::replace(seen, *seen + records.len() as u64) + 1;
    let record = records.iter().nth(row.checked_sub(first)? as usize)?;
    let headers = record.headers().map(|(name, value)| (name.into(), value.map(Vec::from))).collect();
    let (key, value) = (record.key().map(Vec::from), record.value().map(Vec::from));
    Some(MalformedRecord { origin: origin(batch, row), reason: String::new(), key, value, headers })
}

/// Returns the first refused row. `fails` tries that many rows.
pub(crate) fn first(rows: u64, mut fails: impl FnMut(u64) -> Result<bool>) -> Result<Option<u64>> {
    let (mut good, mut bad) = (0, rows);
    if fails(good)? || !fails(bad)? {
        return Ok(None);
    }
    while bad > good + 1 {
        let middle = good.midpoint(bad);
        if fails(middle)? { bad = middle } else { good = middle }
    }
    Ok(Some(bad))
}

/// Returns the row that is to blame if the sink cannot try rows: the last one that is left.
pub(crate) fn only(rows: u64, skipped: &BTreeSet<u64>) -> Option<u64> {
    let mut left = (1..=rows).filter(|row| !skipped.contains(row));
    left.next().filter(|_| left.next().is_none())
}

/// Adds the ways out to a refusal. `named` is how an order names `which` rows, and `rest` ends the last sentence.
pub(crate) fn advised(refusal: &Error, which: &str, (place, named): (&str, &str), rest: &str) -> Error {
    let what = format!(
        "{refusal}.\nThe batch is committed elsewhere, so a changed program cannot change {which}. Repair the target, or leave the \
         row out of its sink with `{COMMAND} skip {place} {named}`{rest}"
    );
    Error::new(refusal.kind(), what)
}
