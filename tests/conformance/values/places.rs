//! A pipeline for each place that stores values. Each keeps the first value of a number, and puts it out again.

use std::sync::mpsc;

use millpond::event::{EventStream, Watermarks};
use millpond::prelude::*;
use millpond::source::{Receiver, ReceiverHandle, ReceiverSource, RowEdit, TableChange, TableEdit, channel};
use millpond_connector::BoxError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tables::{Chosen, Table};
use super::versions::{in_euros, renamed, signed};

pub(super) const LOGS: &[&str] = &["pushed", "received"];
pub(super) const KEYS: &[&str] = &["key", "key-of-window", "key-of-tumbling"];
pub(super) const STATES: &[&str] = &[
    "state",
    "mapped",
    "timeout",
    "table",
    "window",
    "reduced",
    "incremental",
    "grouped",
    "tumbling",
    "sliding",
    "session",
    "left-side",
    "right-side",
    "ordered",
    "event-state",
    "event-record",
];

/// The values come at two event times, and the watermark passes only the first.
pub(super) const EARLY_MS: u64 = 100;
pub(super) const WAITING_MS: u64 = 700;
/// At this time each number comes with the wrong value, which shows if the stored one is lost.
pub(super) const PROBE_MS: u64 = 701;
/// This time only moves the watermark.
pub(super) const END_MS: u64 = 3000;

/// The migrations of `Account` that a program has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Migrations {
    None,
    ToSecond,
    Chain,
    Direct,
    OnlyFromSecond,
    /// The one of `Event` instead.
    Renaming,
}

macro_rules! migrated {
    ($stream:expr, $migrations:expr, $of:expr) => {{
        let (stream, last) = ($stream, $of(|old| Chosen::InEuros(in_euros(old))));
        match $migrations {
            Migrations::None => stream,
            Migrations::Renaming => stream.schema(2, $of(|old| Chosen::RenamedField(renamed(old)))),
            Migrations::ToSecond => stream.schema(2, $of(|old| Chosen::Signed(signed(old)))),
            Migrations::Chain => stream.schema(2, $of(signed)).schema(3, last),
            Migrations::Direct => {
                stream.schema(3, last).migrate_from(1, $of(|old| Chosen::InEuros(in_euros(signed(old)))))
            }
            Migrations::OnlyFromSecond => stream.schema(3, last),
        }
    }};
}

macro_rules! converted {
    ($source:expr, $migrations:expr) => {
        match $migrations {
            Migrations::None => $source,
            Migrations::Renaming => $source.convert_from(bare(|old| Chosen::RenamedField(renamed(old)))),
            Migrations::ToSecond => $source.convert_from(bare(|old| Chosen::Signed(signed(old)))),
            _ => $source
                .convert_from(bare(|old| Chosen::InEuros(in_euros(signed(old)))))
                .convert_from(bare(|old| Chosen::InEuros(in_euros(old)))),
        }
    };
}

fn bare<Old, New>(migrate: fn(Old) -> New) -> fn(Old) -> New {
    migrate
}

fn numbered<Old, New>(migrate: fn(Old) -> New) -> impl Fn((usize, Old)) -> (usize, New) + Copy {
    move |(number, old)| (number, migrate(old))
}

type Numbered = (usize, Chosen);

/// Sources of times. Each time stands for all values of the table.
pub(super) struct Input<'a, 'g> {
    pub(super) table: Table,
    pub(super) times: DStream<'g, u64>,
    /// Each stream with event times needs a source of its own.
    pub(super) new_source: &'a dyn Fn(&str) -> DStream<'g, u64>,
}

impl Input<'_, '_> {
    fn records(&self, from_ms: u64, to_ms: u64) -> impl Fn(u64) -> Vec<Numbered> + use<> {
        let table = self.table;
        move |ms| {
            let mut values = table.values();
            values.rotate_left(usize::from(ms == PROBE_MS));
            values.into_iter().enumerate().filter(|_| (from_ms..=to_ms).contains(&ms)).collect()
        }
    }
}

fn first<T>(first: T, _: T) -> T {
    first
}

fn keep_first(_: BatchTime, number: &usize, new: Option<Chosen>, state: &mut State<'_, Chosen>) -> Option<Numbered> {
    let kept = state.get().cloned().or(new)?;
    state.update(kept.clone());
    Some((*number, kept))
}

/// Builds one of [`STATES`] or [`KEYS`].
pub(super) fn operator<'g>(place: &str, input: &Input<'_, 'g>, migrations: Migrations) -> DStream<'g, Numbered> {
    let between = |from, to| input.times.clone().flat_map(input.records(from, to));
    let values = || between(WAITING_MS, PROBE_MS);
    let keys = || values().map(|(number, value)| (value, number));
    let swap = |(value, number)| (number, value);
    let (length, slide) = (seconds(5), seconds(1));
    let stored = match place {
        "state" => values().update_active_by_key(place, |mut new, old: Option<Chosen>| old.or(new.next())),
        "mapped" => values().map_with_state(place, keep_first),
        "timeout" => values().map_with_state(place, keep_first).timeout(minutes(1)),
        "reduced" => values().reduce_by_key_and_window(place, first, length, slide),
        "incremental" => values().reduce_by_key_and_window_incremental(place, first, first, length, slide),
        "window" => {
            return migrated!(between(WAITING_MS, WAITING_MS).window(place, length, slide), migrations, numbered);
        }
        "grouped" => {
            let groups = migrated!(values().group_by_key_and_window(place, length, slide), migrations, bare);
            return groups.map(|(number, mut group)| (number, group.remove(0)));
        }
        "table" => {
            let table = between(WAITING_MS, WAITING_MS).map(Put).named(place, "rows").as_table(|row| row.0);
            let last = numbered(|old| Chosen::InEuros(in_euros(old)));
            let table = match migrations {
                Migrations::None => table,
                Migrations::Renaming => table.schema(2, numbered(|old| Chosen::RenamedField(renamed(old)))),
                Migrations::ToSecond => table.schema(2, numbered(|old| Chosen::Signed(signed(old)))),
                Migrations::OnlyFromSecond => table.schema(3, last),
                // The migrations of a table always return its current rows.
                _ => table.schema(3, last).migrate_from(1, numbered(|old| Chosen::InEuros(in_euros(signed(old))))),
            };
            return values().join_table(&table).map(|(_, (_, row))| row);
        }
        "key" => return keys().update_active_by_key(place, |mut new, old: Option<usize>| old.or(new.next())).map(swap),
        "key-of-window" => return keys().reduce_by_key_and_window(place, first, length, slide).map(swap),
        _ => return over_event_time(place, input, migrations).into_stream(),
    };
    migrated!(stored, migrations, bare)
}

fn over_event_time<'g>(place: &str, input: &Input<'_, 'g>, migrations: Migrations) -> EventStream<'g, Numbered> {
    let between = |from: u64, to| {
        let watermarks = Watermarks::bounded_out_of_orderness(milliseconds(500)).wait_for_idle();
        let times = (input.new_source)(&format!("times-{from}-of-{place}"));
        times.event_time(&format!("time-{from}-of-{place}"), |ms| *ms, watermarks).flat_map(input.records(from, to))
    };
    let (at, values) = (|ms| between(ms, ms), || between(WAITING_MS, PROBE_MS));
    let near = milliseconds(10);
    let windows = match place {
        "tumbling" => values().tumbling(seconds(1)),
        "sliding" => values().sliding(seconds(1), milliseconds(500)),
        "session" => values().session(near),
        "ordered" => return migrated!(at(WAITING_MS).in_time_order(place), migrations, bare),
        "left-side" => {
            let pairs = at(WAITING_MS).join_between(place, at(PROBE_MS).map_values(drop), near, near);
            return migrated!(pairs, migrations, bare).map_values(|(left, ())| left);
        }
        "right-side" => {
            let pairs = at(PROBE_MS).join_between(place, at(WAITING_MS), near, near);
            return migrated!(pairs, migrations, bare).map_values(|(_, right)| right);
        }
        "event-state" | "event-record" => {
            let from = if place == "event-state" { EARLY_MS } else { WAITING_MS };
            let kept = at(from)
                .union(at(PROBE_MS))
                .map_with_state(place, |ms, number, new, state| keep_first(BatchTime::from_ms(ms), number, new, state));
            return migrated!(kept, migrations, bare);
        }
        "key-of-tumbling" => {
            let windows = values().map(|(number, value)| (value, number)).tumbling(seconds(1));
            return windows.reduce(place, first).map(|((value, _), number)| (number, value));
        }
        other => panic!("there is no pipeline for {other}"),
    };
    migrated!(windows.reduce(place, first), migrations, bare).map(|((number, _), value)| (number, value))
}

/// Stores values in the log, and returns when they are acknowledged.
pub(super) type Store = Box<dyn Fn(Vec<Chosen>) -> millpond::Result<()>>;

/// Builds one of [`LOGS`]. A record's number is its position in the table.
pub(super) fn log<'g>(
    graph: &Graph<'g>,
    place: &str,
    table: Table,
    migrations: Migrations,
) -> (Store, DStream<'g, Numbered>) {
    let (store, records): (Store, _) = if place == "pushed" {
        let (pusher, source) = channel();
        let store = move |values: Vec<Chosen>| values.into_iter().try_for_each(|value| pusher.push_blocking(value));
        (Box::new(store), graph.source(place, converted!(source, migrations)))
    } else {
        let (sender, handles) = mpsc::channel();
        let source = ReceiverSource::new(Lends(sender));
        let store = move |values: Vec<Chosen>| handles.recv().expect("it has started").store_group(&values);
        (Box::new(store), graph.source(place, converted!(source, migrations)))
    };
    let values = table.values();
    (store, records.map(move |value| (values.iter().position(|known| *known == value).unwrap_or(0), value)))
}

/// A receiver that gives its handle away.
struct Lends(mpsc::Sender<ReceiverHandle<Chosen>>);

impl Receiver for Lends {
    type Item = Chosen;

    fn on_start(&mut self, handle: ReceiverHandle<Chosen>) {
        let _ = self.0.send(handle);
    }

    fn on_stop(&mut self) {}
}

struct Put(Numbered);

impl TableChange for Put {
    type Row = Numbered;

    fn into_edit<K: DeserializeOwned>(self) -> Result<Option<TableEdit<K, Numbered>>, BoxError> {
        let key = serde_json::from_value(self.0.0.into())?;
        Ok(Some(TableEdit::Row { key, generation: 0, edit: RowEdit::Put(self.0) }))
    }
}
