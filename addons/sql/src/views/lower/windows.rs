//! Windows over event time. The rows of a window enter the result when it closes, and never change.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, SchemaRef, TimeUnit, i256};
use datafusion::arrow::util::display::array_value_to_string;
use datafusion::common::{exec_err, plan_datafusion_err};
use datafusion::error::Result;
use millpond::event::{self, EventStream, Period, Windowed};
use millpond::extend::codec;
use millpond::extend::hash;
use millpond::milliseconds;
use serde::Serialize;
use serde_json::Value as Json;

use super::stateful::{Stage, or_fail};
use super::{Facts, Flow, Lowering, Route};
use crate::engine::{failed, types};
use crate::views::arrays;
use crate::views::edge::Edge;
use crate::views::keys::Operator;
use crate::views::keys::totals::Groups;
use crate::views::plan::columns::{Id, Ids};
use crate::views::plan::windows::{Calendar, Window};
use crate::views::plan::{Node, unsupported};
use crate::views::row::{self, Cells, NULL, Row};
use millpond::extend::EventKeepingKeys;
use millpond::extend::EventKeyTexts;
use millpond::extend::EventScreened;

/// The length of a cell with a time of this millennium.
const BOUND_BYTES: usize = 8;
const LABEL: &str = "a window";

impl<'g> Stage<'g> {
    /// Returns the rows of all inputs. `label` names the step in messages.
    pub(super) fn events(&mut self, label: &str) -> Result<EventStream<'g, (Row, Row)>> {
        Ok(self.each_events(label)?.into_iter().reduce(EventStream::union).expect("a step has an input"))
    }

    pub(super) fn each_events(&mut self, label: &str) -> Result<Vec<EventStream<'g, (Row, Row)>>> {
        let inputs = self.inputs.drain(..).map(|(edge, split, route)| {
            let is_spread = split.key.is_empty() && matches!(route, Route::Shuffle(_));
            let rows = edge.keyed_events(split)?;
            Some(route.events(if is_spread { rows.map(|(_, row)| (spread(&row), row)) } else { rows }))
        });
        inputs.collect::<Option<_>>().ok_or_else(|| {
            plan_datafusion_err!(
                "{label} needs the rows of a stream with event time, not rows that can change. Call event_time on the source, or take \
                 an earlier view with `events`"
            )
        })
    }
}

/// A column that a query names as the event time of its rows.
pub(super) struct TimeColumn {
    unit_ns: i128,
    /// The step, for messages.
    label: String,
}

impl TimeColumn {
    pub(super) fn check(&self, cell: Option<&[u8]>, time_ms: u64) -> Result<()> {
        let in_ms = |cell| (row::number(cell).as_i128() * self.unit_ns).div_euclid(1_000_000);
        if cell.filter(|cell| *cell != [NULL]).map(in_ms) == Some(time_ms.into()) {
            return Ok(());
        }
        exec_err!(
            "the time column of {} differs from the event time of its record. Name the one that event_time reads",
            self.label
        )
    }

    /// Converts a distance between two of its values.
    pub(super) fn in_ms(&self, distance: i64) -> u64 {
        u64::try_from(i128::from(distance) * self.unit_ns / 1_000_000).unwrap_or(u64::MAX)
    }
}

/// Returns one of 256 keys for a row that has none.
fn spread(row: &Row) -> Row {
    Row::of(&[&[hash::key_hash(row) as u8]])
}

fn with_bounds(window: event::Window, cells: &[u8]) -> Row {
    let mut row = Row::with_capacity(2 * BOUND_BYTES + cells.len());
    [window.start_ms, window.end_ms].iter().for_each(|ms| row.push_wide(i256::from_i128(i128::from(*ms) * 1000)));
    row.0.extend_from_slice_copy(cells);
    row
}

/// Returns a key as an order names it: its only value, or a list of its values.
fn as_written(columns: &SchemaRef, key: &Row) -> Result<Option<Json>> {
    let mut values = Vec::new();
    for column in arrays::to_batch(columns, std::iter::once(&**key))?.columns() {
        let text = array_value_to_string(column, 0)?;
        values.push(match column.data_type() {
            _ if column.is_null(0) => Json::Null,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => text.into(),
            _ => serde_json::from_str(&text).unwrap_or_else(|_| text.into()),
        });
    }
    Ok(if values.len() == 1 { values.pop() } else { Some(values.into()) })
}

/// Removes the first cell of a row, which must have the time of its event.
fn without_time(mut row: Row, time_ms: u64, time: &TimeColumn) -> Result<Row> {
    let cell = row::cells(&row).next();
    time.check(cell, time_ms)?;
    let length = cell.map_or(0, <[u8]>::len);
    row.0.drain(..length);
    Ok(row)
}

impl<'g> Lowering<'_, 'g> {
    /// Without a key, the rows are spread over 256 keys, so that a window need not fit into memory.
    fn windows(
        &mut self,
        input: &Node,
        window: &Window,
        settings: &impl Serialize,
        key: Option<&[Id]>,
        row: &[Id],
    ) -> Result<(Windowed<'g, Row, Row>, Stage<'g>)> {
        let (&Window { time, bounds: [start, end], size_ms, slide_ms, calendar, .. }, is_spread) =
            (window, key.is_none());
        let (key, row) = (key.unwrap_or_default(), [&[time], row].concat());
        let flow = self.appending(input, &key.iter().chain(&row).copied().collect())?;
        if flow.facts.bounds.iter().any(|(bound, distance_ms)| *bound == time && *distance_ms != 1) {
            return unsupported(
                "a window over a bound of another. The time of its rows is window_time, which is window_end - interval '1 millisecond'",
            );
        }
        let endless = flow.facts.endless.clone();
        let kind = if calendar.is_some() { "calendar" } else { "window" };
        let (settings, has_one_key) = ((size_ms, slide_ms, is_spread, settings), key.is_empty() && !is_spread);
        let mut stage = self.placed_stage(kind, &settings, has_one_key, vec![(flow, key, &row)])?;
        let bounds = [(end, 0)].into_iter().chain(slide_ms.and(Some((start, size_ms)))).collect();
        stage.facts = Facts { only_appends: true, endless, bounds, ..stage.facts };
        let time = self.time_column(time, LABEL);
        let rows = stage.events(LABEL)?.map_with_time(move |time_ms, (key, row)| {
            (if is_spread { spread(&row) } else { key }, or_fail(without_time(row, time_ms, &time)))
        });
        let rows = rows.with_whole_keys();
        if !is_spread {
            let columns = self.columns.schema(key);
            rows.writes_keys(
                &stage.name,
                Arc::new(move |key| as_written(&columns, &codec::decode(key)?).map_err(failed)),
            );
        }
        if let (Some(calendar), DataType::Timestamp(_, zone)) = (calendar, self.columns.field(start).data_type()) {
            let period = if calendar == Calendar::Days { Period::Day } else { Period::Month };
            return Ok((
                rows.calendar(period, zone.as_deref().filter(|zone| *zone != "+00:00").unwrap_or("UTC")),
                stage,
            ));
        }
        match slide_ms {
            Some(slide_ms) => Ok((rows.sliding(milliseconds(size_ms), milliseconds(slide_ms)), stage)),
            None if is_spread => {
                unsupported("`session` without a `group by` of its `window_start` or `window_end` directly after it")
            }
            None => Ok((rows.session(milliseconds(size_ms)), stage)),
        }
    }

    pub(super) fn time_column(&self, id: Id, label: &str) -> TimeColumn {
        let unit = match self.columns.field(id).data_type() {
            DataType::Timestamp(unit, _) => *unit,
            _ => TimeUnit::Millisecond,
        };
        TimeColumn { unit_ns: types::unit_ns(unit), label: label.into() }
    }

    pub(super) fn timed(&self, rows: EventStream<'g, Row>, columns: Vec<Id>, facts: Facts) -> Flow<'g> {
        let schema = self.columns.schema(&columns);
        Flow {
            edge: Edge::of_events(rows, move |rows| {
                arrays::to_batch(&schema, rows.iter().map(|row| &**row)).map_err(failed)
            }),
            columns,
            facts,
        }
    }

    /// Keeps only the totals of each window.
    pub(super) fn fold(
        &mut self,
        input: &Node,
        window: &Window,
        groups: Groups,
        [key, arguments, results]: [&[Id]; 3],
    ) -> Result<Flow<'g>> {
        let (windows, stage) = self.windows(input, window, &groups.calls, Some(key), arguments)?;
        self.keeps("the totals of each open window");
        let groups = Arc::new(groups);
        let (adding, merging) = (groups.clone(), groups.clone());
        let add = move |mut totals, row| or_fail(adding.add(&mut totals, &(row, 1)).map(|()| totals));
        let totals =
            windows.fold(&stage.name, groups.zero(), add, move |one, other| or_fail(merging.merge(one, other)));
        let rows = totals
            .hidden()
            .map(move |((key, window), totals)| or_fail(groups.result(&with_bounds(window, &key), &totals)));
        Ok(self.timed(rows, [&window.bounds, key, results].concat(), Facts { endless: None, ..stage.facts }))
    }

    /// Keeps the rows of each window until it closes. `key` has the columns by which sessions are found.
    pub(super) fn hold(&mut self, input: &Node, window: &Window, key: Option<&[Id]>, needed: &Ids) -> Result<Flow<'g>> {
        let row = self.columns.sorted(needed.iter().copied().filter(|id| !window.bounds.contains(id)));
        let (windows, stage) = self.windows(input, window, &(), key, &row)?;
        self.keeps("the rows of each open window");
        let rows = windows
            .group(&stage.name)
            .hidden()
            .flat_map(|((_, window), rows)| rows.into_iter().map(move |row| with_bounds(window, &row)))
            .screened(&stage.name, |row| row);
        Ok(self.timed(rows, [&window.bounds, &row[..]].concat(), stage.facts))
    }

    /// All rows of a window have its last millisecond as their time. They wait until all inputs have passed that.
    pub(super) fn run_by_window(
        &mut self,
        mut stage: Stage<'g>,
        operator: impl Operator,
        columns: Vec<Id>,
    ) -> Result<Flow<'g>> {
        self.keeps("the rows of a closed window until all its inputs have closed it");
        let rows = stage.events(LABEL)?.tumbling(milliseconds(1)).group(&stage.name).hidden().flat_map(
            move |((key, _), rows)| {
                let changes =
                    operator.apply(&key, rows.into_iter().map(|row| (row, 1)).collect(), &mut BTreeMap::new());
                or_fail(changes).into_iter().flat_map(|(row, copies)| std::iter::repeat_n(row, copies as usize))
            },
        );
        Ok(self.timed(rows.screened(&stage.name, |row| row), columns, stage.facts))
    }
}
