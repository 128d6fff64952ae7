//! Operators over event time. Their keys can be of any type.

use millpond::datum::Token;
use millpond::event::{EventStream, Late, Period, Revised, Revision, Side, Timing, Watermarks, Window, Windowed};
use millpond::{Datum, Result};

use crate::arguments::{Arguments, unknown};
use crate::calls::WithState;
use crate::function::or_fail;
use crate::graph::{self, Records, Stream, Streams, compose, count};
use crate::keys;
use crate::migrations::{Waiting, migrated};
use crate::reducer::Reducer;
use crate::tables::JoinedRows;
use crate::{collections, outside};
use millpond::extend::EventKeepingKeys;
use millpond::extend::EventKeyForms;
use millpond::extend::TableKeyForms;
use millpond::extend::{EventPieces, GraphFunctions};

const WINDOW: Token<'_> = Token::Record("millpond.events:Window\0start_ms\0end_ms");
const REVISION: Token<'_> = Token::Record("millpond.events:Revision\0value\0timing\0replaces");
const LATE: Token<'_> = Token::Record("millpond.events:Late\0record\0time_ms\0watermark_ms");

pub(crate) type Events<'g> = EventStream<'g, Datum>;
pub(crate) type KeyedEvents<'g> = EventStream<'g, (Datum, Datum)>;

/// Python has made each record a pair of its time and itself.
pub(crate) fn begin<'g>(timed: Records<'g>, node: &Arguments<'_>) -> Result<Stream<'g>> {
    let marks = Watermarks::bounded_out_of_orderness(node.duration("out_of_orderness")?);
    let marks = node.set_duration(marks, "idle_after", Watermarks::idle_after)?;
    let marks = node.set_flag(marks, "wait_for_idle", Watermarks::wait_for_idle)?;
    let marks = node.set_duration(marks, "at_most_ahead", Watermarks::at_most_ahead)?;
    let marks = node.set_flag(marks, "stand_still", Watermarks::stand_still)?;
    let marks = node.set_flag(marks, "keep_pace", Watermarks::keep_pace)?;
    let timed = timed.try_map_chunks(|chunk| chunk.iter().map(keys::split::<i64>).collect());
    let events = timed.event_time(&node.text("name")?, |(time_ms, _)| time_ms.unsigned_abs(), marks);
    Ok(Stream::Events(events.map(|(_, record)| record)))
}

/// `late` receives the late records, if the node asks for them, or the copies of a `branch`.
pub(crate) fn apply<'g>(
    operator: &str,
    input: Stream<'g>,
    node: &Arguments<'_>,
    streams: &mut Streams<'g>,
    late: &mut Option<Records<'g>>,
) -> Result<Stream<'g>> {
    let name = || node.text("name");
    let pair = |(key, value): (Datum, Datum)| Datum::pair(&key, &value);
    let mut late = Lates { wanted: node.flag("splits_late")?, stream: late };
    Ok(match operator {
        "functions" => {
            let functions = node.function("function")?;
            // Python returns a list of results for each record.
            let shown = node.get("shown")?;
            let call = |events: Events<'g>| {
                events.graph().next_functions(shown);
                let results = events.try_map_pieces(move |chunk| functions.in_pieces(chunk, None));
                results.flat_map(|results| graph::parts(&results))
            };
            match input {
                Stream::KeyedEvents(pairs) if node.flag("keeps_keys")? => {
                    Stream::KeyedEvents(pairs.keeping_keys(|pairs| in_pairs(call(pairs.map(pair)))))
                }
                other => Stream::Events(call(whole(other)?)),
            }
        }
        "with_time" => {
            Stream::Events(whole(input)?.map_with_time(|time_ms, record| Datum::pair(&count(time_ms), &record)))
        }
        "branch" => {
            let events = whole(input)?;
            *late.stream = Some(events.branch());
            Stream::Events(events)
        }
        "into_stream" => Stream::Records(input.records()),
        "union" => Stream::Events(whole(input)?.union(whole(streams.take(node, "other")?)?)),
        "gather" => Stream::Events(whole(input)?.gather(&name()?)),
        "shuffle" => Stream::KeyedEvents(by_key(input)?.shuffle(&name()?)),
        "in_time_order" => {
            Stream::KeyedEvents(late.split(migrated::<Datum, _>(by_key(input)?.in_time_order(&name()?), node)?, pair))
        }
        "drop_duplicates_within" => {
            // Python has made each record a pair of its id and itself.
            let once = by_key(input)?.drop_duplicates_within(&name()?, |(id, _)| id.clone(), node.duration("length")?);
            Stream::Events(
                late.split(migrated::<Datum, _>(once, node)?, |(_, (_, record)): (Datum, (Datum, Datum))| record)
                    .map(|(_, record)| record),
            )
        }
        "join_between" => {
            let (left, right) = (by_key(input)?, by_key(streams.take(node, "other")?)?);
            let (before, after) = (node.duration("before")?, node.duration("after")?);
            left.joins_keys(&name()?, right.key_forms());
            let of_side =
                move |(key, Side::Left(value) | Side::Right(value)): (Datum, Side<Datum, Datum>)| pair((key, value));
            Stream::KeyedEvents(match node.flag("keeps_left")? {
                false => late
                    .split(migrated::<Datum, _>(left.join_between(&name()?, right, before, after), node)?, of_side)
                    .map_values(pair),
                true => late
                    .split(migrated::<Datum, _>(left.left_join_between(&name()?, right, before, after), node)?, of_side)
                    .map_values(move |(left, right)| pair((left, right.unwrap_or_default()))),
            })
        }
        "map_with_state" => {
            let function = WithState::of(node)?;
            let results =
                by_key(input)?.map_values(Waiting).map_with_state(&name()?, move |time_ms, key, value, state| {
                    function.call(time_ms, key, value.map(|Waiting(value)| value), state)
                });
            Stream::Events(late.split(with_records(results, node)?, move |(key, Waiting(value))| pair((key, value))))
        }
        "named" => Stream::Events(whole(input)?.named(&name()?, "")),
        "map_async" | "map_recorded" => Stream::Events(outside::look_up_events(operator, whole(input)?, node)?),
        "join_by_time" => {
            let Stream::Table(table) = streams.take(node, "other")? else { return Err(unknown(operator)) };
            let (pairs, show) = (by_key(input)?.map_values(Waiting), move |(key, Waiting(value))| pair((key, value)));
            pairs.joins_keys(&node.text("place")?, table.key_forms());
            let table = JoinedRows(&table, !node.flag("latest")?);
            Stream::KeyedEvents(match node.flag("keeps_left")? {
                false => late
                    .split(with_records(pairs.join_table(&table), node)?, show)
                    .map_values(move |(Waiting(value), row)| pair((value, row))),
                true => late
                    .split(with_records(pairs.left_join_table(&table), node)?, show)
                    .map_values(move |(Waiting(value), row)| pair((value, row.unwrap_or_default()))),
            })
        }
        "collection" => Stream::Events(late.split(collections::of_events(by_key(input)?, node)?, pair)),
        "windows" | "groups" | "count_distinct" => Stream::Events(of_windows(operator, by_key(input)?, node, late)?),
        other => return Err(unknown(other)),
    })
}

/// Adds the migrations of an operator that stores waiting records besides other values.
fn with_records<'g, T: Send + 'static>(
    results: EventStream<'g, T>,
    node: &Arguments<'_>,
) -> Result<EventStream<'g, T>> {
    migrated::<Waiting, _>(migrated::<Datum, _>(results, node)?, node)
}

fn revised<'g>(windows: Windowed<'g, Datum, Datum>, node: &Arguments<'_>) -> Result<Revised<'g, Datum, Datum>> {
    node.set_flag(windows.allowed_lateness(node.duration("lateness")?), "early", Revised::early_results)
}

fn windows<'g>(pairs: KeyedEvents<'g>, node: &Arguments<'_>) -> Result<Windowed<'g, Datum, Datum>> {
    Ok(match node.optional::<String>("period")? {
        Some(name) => pairs.calendar(period(&name)?, &node.text("zone")?),
        None if node.optional::<u64>("gap")?.is_some() => pairs.session(node.duration("gap")?),
        None => pairs.sliding(node.duration("size")?, node.duration("slide")?),
    })
}

fn of_windows<'g>(
    operator: &str,
    mut pairs: KeyedEvents<'g>,
    node: &Arguments<'_>,
    mut late: Lates<'_, 'g>,
) -> Result<Events<'g>> {
    if operator == "count_distinct" {
        pairs = pairs.filter(collections::is_counted);
    }
    // Except in sessions, the key becomes a part of a longer one.
    if operator == "count_distinct" && node.optional::<u64>("gap")?.is_none() {
        let normal = keys::normalizer();
        pairs = pairs.map(move |(key, value)| (or_fail(normal(&key)), value));
    }
    let (windows, name) = (windows(pairs, node)?, node.text("name")?);
    let pair = |(key, value): (Datum, Datum)| Datum::pair(&key, &value);
    let is_revised = node.optional::<u64>("lateness")?.is_some();
    let totals = match operator {
        "groups" if is_revised => late
            .split(migrated::<Datum, _>(revised(windows, node)?.group(&name), node)?, pair)
            .map_values(|one| revision(one, |values| graph::list(&values))),
        "count_distinct" if is_revised => migrated::<Datum, _>(revised(windows, node)?.count_distinct(&name), node)?
            .map_values(|one| revision(one, count)),
        "groups" => late
            .split(migrated::<Datum, _>(windows.group(&name), node)?, pair)
            .map_values(|values| graph::list(&values)),
        "count_distinct" => migrated::<Datum, _>(windows.count_distinct(&name), node)?.map_values(count),
        _ => {
            // A fold leaves the records as they are, which matters for the late ones.
            let (adder, merger, in_lists) = (
                Reducer::of(node, "function")?,
                Reducer::of(node, "function")?,
                node.optional::<usize>("top")?.is_some(),
            );
            let add = move |total: Option<Datum>, value| {
                combine(&adder, total, Some(if in_lists { graph::list(&[value]) } else { adder.first(value) }))
            };
            let merge = move |one, other| combine(&merger, one, other);
            if is_revised {
                late.split(
                    migrated::<Option<Datum>, _>(revised(windows, node)?.fold(&name, None, add, merge), node)?,
                    pair,
                )
                .map_values(|one| revision(one, Option::unwrap_or_default))
            } else {
                late.split(migrated::<Option<Datum>, _>(windows.fold(&name, None, add, merge), node)?, pair)
                    .map_values(Option::unwrap_or_default)
            }
        }
    };
    Ok(totals.map(|((key, bounds), total)| Datum::pair(&Datum::pair(&key, &window(bounds)), &total)))
}

fn window(Window { start_ms, end_ms }: Window) -> Datum {
    compose(WINDOW, &[count(start_ms), count(end_ms)])
}

fn revision<A>(Revision { value, timing, replaces }: Revision<A>, show: fn(A) -> Datum) -> Datum {
    let timing = match timing {
        Timing::Early => "early",
        Timing::OnTime => "on_time",
        Timing::Late => "late",
    };
    compose(REVISION, &[show(value), timing.into(), graph::list(&Vec::from_iter(replaces.into_iter().map(window)))])
}

fn period(name: &str) -> Result<Period> {
    match name {
        "day" => Ok(Period::Day),
        "week" => Ok(Period::Week),
        "week_from_sunday" => Ok(Period::WeekFromSunday),
        "month" => Ok(Period::Month),
        other => Err(unknown(other)),
    }
}

fn combine(reducer: &Reducer, one: Option<Datum>, other: Option<Datum>) -> Option<Datum> {
    one.into_iter().chain(other).reduce(|one, other| reducer.reduce(one, other))
}

struct Lates<'a, 'g> {
    wanted: bool,
    stream: &'a mut Option<Records<'g>>,
}

impl<'g> Lates<'_, 'g> {
    /// `R` is the type of the records that the operator before `results` has received.
    fn split<T: Send + 'static, R: Clone + Send + 'static>(
        &mut self,
        results: EventStream<'g, T>,
        show: impl Fn(R) -> Datum + Send + Sync + 'static,
    ) -> EventStream<'g, T> {
        if !self.wanted {
            return results;
        }
        let (results, late) = results.split_late();
        let record =
            move |late: Late<R>| compose(LATE, &[show(late.record), count(late.time_ms), count(late.watermark_ms)]);
        *self.stream = Some(late.map(record));
        results
    }
}

pub(crate) fn whole(stream: Stream<'_>) -> Result<Events<'_>> {
    match stream {
        Stream::Events(events) => Ok(events),
        Stream::KeyedEvents(pairs) => Ok(pairs.map(|(key, value)| Datum::pair(&key, &value))),
        _ => Err(unknown("event time")),
    }
}

fn by_key(stream: Stream<'_>) -> Result<KeyedEvents<'_>> {
    match stream {
        Stream::KeyedEvents(pairs) => Ok(pairs),
        other => whole(other).map(in_pairs),
    }
}

fn in_pairs(events: Events<'_>) -> KeyedEvents<'_> {
    events.map(|record| or_fail(keys::split(&record)))
}
