//! Windows of calendar days, weeks and months in a time zone.

use std::marker::PhantomData;

use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ToSpan};
use millpond_connector::error::Result;

use super::logic::{CallOf, Rules};
use super::watermarks::END_MS;
use super::window::Window;
use crate::compute::rdd::Value;
use crate::operators::calls::{Show, json};
use crate::operators::state::Part;

/// The beginning of the year 9999. Calendars end soon after it, so all later times share one window.
const LAST_MS: u64 = 253_370_764_800_000;

/// The length of the windows of [`calendar`](super::EventStream::calendar). Each begins at local midnight.
///
/// ```
/// let billing = millpond::event::Period::Month;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Period {
    /// A day. It has 23 or 25 hours when the clocks change.
    Day,
    /// Monday to Sunday.
    Week,
    /// Sunday to Saturday.
    WeekFromSunday,
    /// A month.
    Month,
}

pub(super) struct Calendar {
    period: Period,
    zone: TimeZone,
}

impl Calendar {
    /// Returns `None` for an unknown zone. The zones are compiled in, so that a replay on another machine finds the same windows.
    pub(super) fn new(period: Period, zone: &str) -> Option<Self> {
        Some(Calendar { period, zone: TimeZoneDatabase::bundled().get(zone).ok().filter(|zone| !zone.is_unknown())? })
    }

    pub(super) fn describe(&self) -> String {
        format!("{:?} in {}", self.period, self.zone.iana_name().unwrap_or("UTC"))
    }

    pub(super) fn window_of(&self, time_ms: u64) -> Window {
        self.period_of(time_ms).unwrap_or(Window { start_ms: LAST_MS, end_ms: END_MS + 1 })
    }

    fn period_of(&self, time_ms: u64) -> Option<Window> {
        let date = self.zone.to_datetime(Timestamp::from_millisecond(time_ms.cast_signed()).ok()?).date();
        let (days_past, length) = match self.period {
            Period::Day => (0, 1.day()),
            Period::Week => (date.weekday().to_monday_zero_offset(), 1.week()),
            Period::WeekFromSunday => (date.weekday().to_sunday_zero_offset(), 1.week()),
            Period::Month => (date.day() - 1, 1.month()),
        };
        let first = date.checked_sub(days_past.days()).ok()?;
        let start_ms = |later: i64| {
            let midnight = self.zone.to_timestamp(first.checked_add(length * later).ok()?.into()).ok()?;
            Some(u64::try_from(midnight.as_millisecond()).unwrap_or(0).min(LAST_MS))
        };
        // If clocks change across midnight, the local date can be that of a neighbouring window.
        let window = |later| Some(Window { start_ms: start_ms(later)?, end_ms: start_ms(later + 1)? });
        [0, 1, -1].into_iter().filter_map(window).find(|window| (window.start_ms..window.end_ms).contains(&time_ms))
    }
}

/// The open windows of a key, ascending: their beginnings, ends and values.
type Open<A> = Vec<(u64, u64, A)>;

pub(super) struct Periods<A, Add> {
    pub(super) calendar: Calendar,
    pub(super) add: Add,
    pub(super) value: PhantomData<fn() -> A>,
}

impl<V, A: Value, Add: Fn(Option<A>, V) -> A + Send + Sync + 'static> Rules<V> for Periods<A, Add> {
    const KIND: &'static str = "event_time_calendar";
    type State = Open<A>;
    type Output = (Window, A);
    const SHOW: Show<Self::Output> = json;
    type First = u64;
    type Second = u64;

    fn parts() -> Vec<Part> {
        vec![Part::at::<A>(&["state", "*", "2"])]
    }

    fn settings(&self) -> String {
        format!("windows of a {}", self.calendar.describe())
    }

    fn is_late(&self, _: Option<&Open<A>>, time_ms: u64, watermark_ms: u64) -> bool {
        time_ms < watermark_ms && self.calendar.window_of(time_ms).end_ms <= watermark_ms
    }

    fn add(&self, state: &mut Open<A>, time_ms: u64, value: V, _: &mut CallOf<Self, V>) {
        let place = state.partition_point(|(_, end_ms, _)| *end_ms <= time_ms);
        let window = if state.get(place).is_some_and(|(start_ms, ..)| *start_ms <= time_ms) {
            let (start_ms, end_ms, before) = state.remove(place);
            (start_ms, end_ms, (self.add)(Some(before), value))
        } else {
            let Window { start_ms, end_ms } = self.calendar.window_of(time_ms);
            (start_ms, end_ms, (self.add)(None, value))
        };
        state.insert(place, window);
    }

    fn due_ms(&self, state: &Open<A>) -> Option<u64> {
        state.first().map(|(_, end_ms, _)| *end_ms)
    }

    fn complete(&self, state: &mut Open<A>, _: &[u8], watermark_ms: u64, call: &mut CallOf<Self, V>) -> Result<()> {
        let over = state.partition_point(|(_, end_ms, _)| *end_ms <= watermark_ms);
        call.out.extend(
            state.drain(..over).map(|(start_ms, end_ms, value)| (end_ms - 1, (Window { start_ms, end_ms }, value))),
        );
        Ok(())
    }
}
