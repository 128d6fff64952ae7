//! Oracles derive the required output from the input alone, and report how the actual output differs.
//!
//! They check what a `read_committed` reader saw, and never look into the pipeline.
//!
//! ```no_run
//! use millpond_chaos::{Record, oracle, read_committed};
//!
//! let read = |topic: &str| read_committed("127.0.0.1:9092", topic);
//! let (visits, counts) = (read("visits")?, read("counts")?);
//! let pages = || visits.iter().map(Record::value_text);
//! oracle::running_counts(pages(), &counts).assert_none();
//! // The input has a single partition, so the counts in between can be checked too.
//! oracle::counts_follow_input(pages(), &counts).assert_none();
//!
//! // A copy of the input keeps the order of each key.
//! oracle::per_key_order(&visits, &read("copy")?).assert_none();
//!
//! // These results have neither keys nor an order.
//! let alerts = read("alerts")?;
//! let expected = pages().filter(|page| page == "admin");
//! oracle::exactly_once(expected, alerts.iter().map(Record::value_text)).assert_holds();
//! # Ok::<(), millpond_chaos::broker::Error>(())
//! ```

mod exactly_once;
mod running_counts;
mod sequences;

use std::fmt;

pub use exactly_once::{ExactlyOnce, exactly_once};
pub use running_counts::{counts_follow_input, running_counts};
pub use sequences::{per_key_order, per_key_sequence};

use crate::record::Record;

/// Maximum number of violations that are kept and shown. Further ones are only counted.
const KEPT_LIMIT: usize = 1000;
const SHOWN_LIMIT: usize = 10;

/// Violations of a rule by an output. Empty if the output is correct.
///
/// ```
/// use millpond_chaos::{Record, oracle};
///
/// // The third receipt of this card was written twice, and the fifth is missing.
/// let record = |(offset, n): (i64, &str)| Record {
///     partition: 0,
///     offset,
///     key: Some("card-7".into()),
///     value: None,
///     headers: vec![("n".into(), Some(n.into()))],
///     timestamp_ms: None,
/// };
/// let output: Vec<Record> = (0..).zip(["1", "2", "3", "3", "4", "6"]).map(record).collect();
/// let violations = oracle::per_key_sequence(&output);
/// assert_eq!((violations.count(), violations.duplicates(), violations.losses()), (2, 1, 1));
/// println!("{}", violations.first()[0]);
/// assert!(oracle::per_key_sequence(&output[..3]).is_empty());
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Violations {
    kept: Vec<Violation>,
    count: u64,
}

/// A single violation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Violation {
    /// The record does not have the required format.
    Unreadable {
        /// The record.
        record: Record,
        /// What is missing.
        lacks: &'static str,
    },
    /// The input requires output for this key, but there is none.
    KeyMissing {
        /// The key.
        key: String,
    },
    /// The input does not contain this key.
    KeyUnexpected {
        /// The first record with the key.
        record: Record,
    },
    /// The records of a key are in two partitions, so they have no order.
    TwoPartitions {
        /// The first record in the second partition.
        record: Record,
    },
    /// A number does not continue its sequence. A lower number is a duplicate, a higher one a gap.
    WrongNumber {
        /// The record.
        record: Record,
        /// The number in the record.
        found: u64,
        /// The minimum correct number.
        at_least: u64,
        /// The maximum correct number.
        at_most: u64,
    },
    /// The last count of a key does not match the input.
    WrongTotal {
        /// The key.
        key: String,
        /// The last count in the output.
        found: u64,
        /// Number of occurrences in the input.
        expected: u64,
    },
    /// A batch has written this key twice.
    TwiceInBatch {
        /// The second record.
        record: Record,
    },
    /// A batch follows a later one in the same partition.
    BatchOutOfOrder {
        /// The record.
        record: Record,
        /// The later batch that precedes it, in milliseconds.
        after_batch_ms: u64,
    },
    /// After this batch, the counts do not match any prefix of the input.
    NoPrefix {
        /// The batch time in milliseconds.
        batch_ms: u64,
        /// Sum of all counts, as a number of input records.
        counted: u64,
        /// A key with a wrong count.
        key: String,
        /// Its count in the output.
        found: u64,
        /// Its count in that prefix of the input.
        expected: u64,
    },
    /// The values of a key do not match the input in its order.
    WrongOrder {
        /// The key.
        key: String,
        /// Index of the first difference, starting at 0.
        place: usize,
        /// The actual value, if any.
        found: Option<String>,
        /// The expected value, if any.
        expected: Option<String>,
    },
}

impl Violations {
    /// Returns whether there are no violations.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Returns the number of violations.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Returns how many of the [first](Violations::first) violations are duplicate or unexpected results.
    pub fn duplicates(&self) -> u64 {
        self.kept.iter().filter(|violation| violation.is_duplicate() == Some(true)).count() as u64
    }

    /// Returns how many of the [first](Violations::first) violations are missing results.
    pub fn losses(&self) -> u64 {
        self.kept.iter().filter(|violation| violation.is_duplicate() == Some(false)).count() as u64
    }

    /// Returns the first violations, at most a thousand.
    pub fn first(&self) -> &[Violation] {
        &self.kept
    }

    /// Panics with the known violations, for tests.
    ///
    /// # Panics
    ///
    /// If there is a violation.
    #[track_caller]
    pub fn assert_none(&self) {
        assert!(self.is_empty(), "{self}");
    }

    fn add(&mut self, violation: Violation) {
        self.count += 1;
        if self.kept.len() < KEPT_LIMIT {
            self.kept.push(violation);
        }
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            0 => f.write_str("no violations")?,
            1 => f.write_str("1 violation")?,
            count => write!(f, "{count} violations")?,
        }
        write_first(f, self.kept.iter(), self.count)
    }
}

impl Violation {
    /// Returns true for a duplicate or unexpected result, false for a missing one, and `None` if this is unknown.
    fn is_duplicate(&self) -> Option<bool> {
        match self {
            Self::KeyMissing { .. } => Some(false),
            Self::KeyUnexpected { .. } | Self::TwiceInBatch { .. } => Some(true),
            Self::WrongNumber { found, at_least, .. } => Some(found < at_least),
            Self::WrongTotal { found, expected, .. } => Some(found > expected),
            _ => None,
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { record, lacks } => write!(f, "record without {lacks}: {record:?}"),
            Self::KeyMissing { key } => write!(f, "no output for key {key:?}"),
            Self::KeyUnexpected { record } => write!(f, "the input does not contain the key of {record:?}"),
            Self::TwoPartitions { record } => {
                write!(f, "earlier records of this key are in another partition: {record:?}")
            }
            Self::WrongNumber { record, found, at_least, at_most } => {
                let what = if found < at_least { "repeated" } else { "skipped" };
                write!(f, "{what}: found {found}, expected ")?;
                if at_least == at_most {
                    write!(f, "{at_least}")?
                } else {
                    write!(f, "{at_least} to {at_most}")?
                }
                write!(f, ": {record:?}")
            }
            Self::WrongTotal { key, found, expected } => {
                write!(f, "the last count of key {key:?} is {found}, but the input contains it {expected} times")
            }
            Self::TwiceInBatch { record } => write!(f, "this batch has written the key before: {record:?}"),
            Self::BatchOutOfOrder { record, after_batch_ms } => {
                write!(f, "follows a record of the later batch {after_batch_ms}: {record:?}")
            }
            Self::NoPrefix { batch_ms, counted, key, found, expected } => write!(
                f,
                "after batch {batch_ms}, when {counted} records were counted, the count of key {key:?} is {found}, but the first \
                 {counted} records of the input contain it {expected} times"
            ),
            Self::WrongOrder { key, place, found, expected } => {
                write!(f, "key {key:?}, value {place}: found {found:?}, expected {expected:?}")
            }
        }
    }
}

/// Writes the first few of `count` findings, one per line.
fn write_first(
    f: &mut fmt::Formatter<'_>,
    findings: impl Iterator<Item = impl fmt::Display>,
    count: u64,
) -> fmt::Result {
    for finding in findings.take(SHOWN_LIMIT) {
        write!(f, "\n  {finding}")?;
    }
    if count > SHOWN_LIMIT as u64 { write!(f, "\n  ... and {} more", count - SHOWN_LIMIT as u64) } else { Ok(()) }
}

/// Sorts records by partition and offset, the order in which readers see them.
fn by_place(records: &[Record]) -> Vec<&Record> {
    let mut ordered: Vec<_> = records.iter().collect();
    ordered.sort_by_key(|record| (record.partition, record.offset));
    ordered
}

/// Parses a header with a decimal number.
fn number(text: Option<&str>) -> Option<u64> {
    text?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A record with a key, a value and one header.
    pub(super) fn record(offset: i64, key: &str, value: &str, header: (&str, &str)) -> Record {
        Record {
            partition: 0,
            offset,
            key: Some(key.into()),
            value: Some(value.into()),
            headers: vec![(header.0.to_owned(), Some(header.1.into()))],
            timestamp_ms: None,
        }
    }

    #[test]
    fn many_violations_are_counted_and_the_first_shown() {
        let mut violations = Violations::default();
        for number in 0..KEPT_LIMIT as u64 + 5 {
            violations.add(Violation::KeyMissing { key: number.to_string() });
        }
        assert_eq!((violations.count(), violations.first().len()), (1005, 1000));
        let text = violations.to_string();
        assert!(text.starts_with("1005 violations\n  no output for key \"0\"\n"), "{text}");
        assert!(text.ends_with("... and 995 more"), "{text}");
    }

    #[test]
    fn records_are_taken_by_place_not_as_listed() {
        let records = [record(5, "a", "", ("n", "1")), record(2, "b", "", ("n", "1"))];
        assert_eq!(by_place(&records)[0].key_text(), "b");
    }
}
