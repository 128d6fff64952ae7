//! Dates and times, which formats have as numbers, and the types of programs as ISO 8601.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

use super::{Mismatch, Outcome, Value};

/// The years 2001 to 2096.
const RECENT_NS: std::ops::Range<i128> = 1_000_000_000_000_000_000..4_000_000_000_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeKind {
    Date,
    OfDay,
    /// A date and a time without a zone.
    Local,
    Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Time {
    pub kind: TimeKind,
    /// The number of units since the Unix epoch, or since midnight.
    pub count: i128,
    pub unit_ns: i64,
}

impl Time {
    pub const MICROSECOND: i64 = 1_000;
    pub const MILLISECOND: i64 = 1_000_000;
    pub const SECOND: i64 = 1_000_000_000;
    pub const DAY: i64 = 86_400 * Time::SECOND;

    /// Returns the kind and the unit of a type of Debezium or Kafka Connect, by its name.
    pub fn of_connect(name: &str) -> Option<(TimeKind, i64)> {
        let name = name.strip_prefix("io.debezium.time.").or(name.strip_prefix("org.apache.kafka.connect.data."))?;
        Some(match name {
            "Date" => (TimeKind::Date, Time::DAY),
            "Time" => (TimeKind::OfDay, Time::MILLISECOND),
            "MicroTime" => (TimeKind::OfDay, Time::MICROSECOND),
            "NanoTime" => (TimeKind::OfDay, 1),
            "Timestamp" => (TimeKind::Local, Time::MILLISECOND),
            "MicroTimestamp" => (TimeKind::Local, Time::MICROSECOND),
            "NanoTimestamp" => (TimeKind::Local, 1),
            _ => return None,
        })
    }

    /// Returns `None` beyond the years of the calendar, or beyond the day.
    pub fn naive(&self) -> Option<NaiveDateTime> {
        let (ns, second) = (self.count.checked_mul(self.unit_ns.into())?, i128::from(Time::SECOND));
        let time = DateTime::from_timestamp(ns.div_euclid(second).try_into().ok()?, ns.rem_euclid(second) as u32)?;
        (self.kind != TimeKind::OfDay || (0..Time::DAY.into()).contains(&ns)).then(|| time.naive_utc())
    }

    pub fn text(&self) -> Option<String> {
        let time = self.naive()?;
        Some(match self.kind {
            TimeKind::Date => time.date().to_string(),
            TimeKind::OfDay => time.time().to_string(),
            TimeKind::Local => format!("{time:?}"),
            TimeKind::Instant => format!("{time:?}Z"),
        })
    }

    /// Fails for a timestamp whose count is a recent time only in another unit. In its own, it is early in 1970, or after the year 33000.
    pub fn check_unit(&self) -> Outcome<()> {
        let unit_ns = [Time::SECOND, Time::MILLISECOND, Time::MICROSECOND, 1]
            .into_iter()
            .find(|unit_ns| RECENT_NS.contains(&self.count.saturating_mul((*unit_ns).into())));
        if unit_ns.is_none_or(|unit_ns| unit_ns == self.unit_ns)
            || !matches!(self.kind, TimeKind::Local | TimeKind::Instant)
        {
            return Ok(());
        }
        let unit = match self.unit_ns {
            1 => "nanoseconds",
            Time::MICROSECOND => "microseconds",
            _ => "milliseconds",
        };
        Err(Mismatch::of_type(format!(
            "the timestamp counts {unit} since 1970, and gets a number that seems to have another unit. Convert it to {unit} or \
             to a time in a map"
        )))
    }

    /// Takes an integer as a number of units. Cuts off what is finer than the unit.
    pub fn of(value: &Value<'_>, (kind, unit_ns): (TimeKind, i64)) -> Outcome<Time> {
        if let Some(ns) = value.duration_ns() {
            if kind != TimeKind::OfDay || !(0..Time::DAY.into()).contains(&ns) {
                return Err(Value::Duration(ns).is_no("a date or a time"));
            }
            return Ok(Time { kind, count: ns.div_euclid(unit_ns.into()), unit_ns });
        }
        if let Some(count) = value.int::<i128>() {
            return Ok(Time { kind, count, unit_ns });
        }
        let text = value.text().unwrap_or_default();
        let (time, wanted) = match kind {
            TimeKind::Date => (text.parse::<NaiveDate>().map(NaiveDateTime::from), "a date"),
            TimeKind::OfDay => {
                (text.parse::<NaiveTime>().map(|time| NaiveDate::default().and_time(time)), "a time of day")
            }
            TimeKind::Local => (text.parse(), "a timestamp without a zone"),
            TimeKind::Instant => {
                (text.parse().map(|time: DateTime<chrono::Utc>| time.naive_utc()), "a timestamp with a zone")
            }
        };

        let time =
            time.ok().filter(|_| !crate::texts::has_short_year(&text)).ok_or_else(|| value.is_no(wanted))?.and_utc();
        let ns = i128::from(time.timestamp()) * i128::from(Time::SECOND) + i128::from(time.timestamp_subsec_nanos());
        Ok(Time { kind, count: ns.div_euclid(unit_ns.into()), unit_ns })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_year_needs_four_digits() {
        let is_date = |text: &str| Time::of(&Value::Text(text.into()), (TimeKind::Date, Time::SECOND)).is_ok();
        assert_eq!(["31-12-25", "0031-12-25", "-0001-01-01"].map(is_date), [false, true, true]);
    }

    #[test]
    fn a_recent_time_in_another_unit_is_no_timestamp() {
        let fits = |count, unit_ns| Time { kind: TimeKind::Instant, count, unit_ns }.check_unit().is_ok();
        let now = [1, 1_000, 1_000_000, 1_000_000_000].map(|factor| 1_800_000_000 * factor);
        assert_eq!(now.map(|count| fits(count, Time::MILLISECOND)), [false, true, false, false]);
        assert_eq!(now.map(|count| fits(count, Time::MICROSECOND)), [false, false, true, false]);
        assert_eq!(now.map(|count| fits(count, 1)), [false, false, false, true]);
        assert_eq!([0, 7, -now[0], i64::MAX.into()].map(|count| fits(count, Time::MILLISECOND)), [true; 4]);
    }
}
