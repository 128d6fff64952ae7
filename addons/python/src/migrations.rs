//! The functions that `schema` has given an operator, from each version of its states to the next.

use millpond::event::EventStream;
use millpond::rdd::Value;
use millpond::source::Asker;
use millpond::{DStream, Datum, Result};
use pyo3::prelude::*;
use serde::{Deserialize, Serialize};

use crate::arguments::Arguments;
use crate::convert::{self, Encoder};
use crate::function::{Function, failed, or_fail, result_of};
use crate::gil::attach;
use crate::tables::Table;

#[derive(Clone)]
pub(crate) struct Migration {
    pub(crate) version: u32,
    function: Function,
    is_last: bool,
}

impl Migration {
    /// Returns the migrations of a node, the oldest first.
    pub(crate) fn all_of(node: &Arguments<'_>, argument: &str) -> Result<Vec<Migration>> {
        let steps: Vec<(u32, Bound<'_, PyAny>)> = node.optional(argument)?.unwrap_or_default();
        let last = steps.last().map(|(version, _)| *version);
        let migration = |(version, function): (u32, Bound<'_, PyAny>)| Migration {
            version,
            function: Function::new(function.unbind()),
            is_last: Some(version) == last,
        };
        Ok(steps.into_iter().map(migration).collect())
    }

    fn apply(&self, old: &Datum) -> Datum {
        or_fail(attach(|py| {
            let failed = |error| failed(py, error, &[("old state", old)]);
            let new = convert::old_object(py, old).and_then(|old| self.function.bind(py).call1((old,)));
            let encoder = if self.is_last { Ok(Encoder::default()) } else { Encoder::between_migrations(py) };
            result_of(&mut encoder.map_err(failed)?, &new.map_err(failed)?)
        }))
    }
}

pub(crate) fn add<'g, T: Send + 'static>(stream: DStream<'g, T>, node: &Arguments<'_>) -> Result<DStream<'g, T>> {
    add_for::<Datum, T>(stream, node)
}

pub(crate) fn add_for<'g, S: Stored, T: Send + 'static>(
    stream: DStream<'g, T>,
    node: &Arguments<'_>,
) -> Result<DStream<'g, T>> {
    let steps = Migration::all_of(node, S::ARGUMENT)?.into_iter();
    Ok(steps.fold(stream, |stream, step| stream.schema(step.version, move |old: S| old.migrated(&step))))
}

pub(crate) fn add_to_table<'g>(table: Table<'g>, node: &Arguments<'_>) -> Result<Table<'g>> {
    let steps = Migration::all_of(node, Datum::ARGUMENT)?.into_iter();
    Ok(steps.fold(table, |table, step| table.schema(step.version, move |old: Datum| step.apply(&old))))
}

pub(crate) fn add_to_asker(asker: Asker<Datum, Datum>, source: &Arguments<'_>) -> Result<Asker<Datum, Datum>> {
    let steps = Migration::all_of(source, Datum::ARGUMENT)?.into_iter();
    Ok(steps.fold(asker, |asker, step| asker.schema(step.version, move |old: Datum| step.apply(&old))))
}

/// What an operator stores for Python. The engine chooses a migration by its type.
pub(crate) trait Stored: Value {
    /// The argument that has its migrations.
    const ARGUMENT: &str = "migrations";

    fn migrated(self, step: &Migration) -> Self;
}

impl Stored for Datum {
    fn migrated(self, step: &Migration) -> Self {
        step.apply(&self)
    }
}

/// An entry of a map.
impl Stored for (Datum, Datum) {
    fn migrated(self, step: &Migration) -> Self {
        (self.0, step.apply(&self.1))
    }
}

/// The total of a window.
impl Stored for Option<Datum> {
    fn migrated(self, step: &Migration) -> Self {
        self.map(|total| step.apply(&total))
    }
}

/// A record that waits next to a state.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Waiting(pub(crate) Datum);

impl Stored for Waiting {
    const ARGUMENT: &str = "record_migrations";

    fn migrated(self, step: &Migration) -> Self {
        Waiting(step.apply(&self.0))
    }
}

pub(crate) fn migrated<'g, S: Stored, T: Send + 'static>(
    events: EventStream<'g, T>,
    node: &Arguments<'_>,
) -> Result<EventStream<'g, T>> {
    let events = node.set_flag(events, "hidden", EventStream::hidden)?;
    let steps = Migration::all_of(node, S::ARGUMENT)?.into_iter();
    Ok(steps.fold(events, |events, step| events.schema(step.version, move |old: S| old.migrated(&step))))
}
