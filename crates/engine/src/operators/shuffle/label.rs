//! The label before each value in a shuffle, which names the task and the batch that have sent it (crates/engine/FORMAT.md).

use millpond_connector::cluster::Shuffled;
use millpond_connector::codec;
use millpond_connector::error::{Error, ErrorKind, Result};

/// The next byte is one of the following kinds.
const MARK: &[u8; 7] = b"\xFF\xC1mfrom";
const RECORD: u8 = 1;
const END: u8 = 2;
const DRAINED: u8 = 3;
const MISSED: u8 = 4;
const IDS: u8 = 5;
const FAILURE: u8 = 6;

/// The time of a batch in ms, and the task that has computed it.
pub(crate) type Sender = (u64, u32);

/// What a record is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    /// A result of a batch without input, in a drain. It is only for a program that has these steps around the shuffle.
    Drained(u64),
    /// A result of a batch whose input was missed or withheld, outside of a drain.
    Missed,
    /// Hashes of the ids of the requests that the batch has passed on. Like the next kind, it reaches no operator.
    Ids,
    /// The id of a request that has failed, and the reason.
    Failure,
}

impl Kind {
    /// Returns the kind of a record, or `None` for the end of a batch.
    pub(crate) fn of(record: &Shuffled) -> Result<Option<Kind>> {
        Ok(if let Labelled::Record(_, kind, _) = Labelled::read(&record.value)? { Some(kind) } else { None })
    }

    /// Returns whether a program needs such a record, whatever its steps are.
    pub(crate) fn must_arrive(self) -> bool {
        matches!(self, Kind::Plain | Kind::Missed)
    }
}

/// What the value of a shuffled record contains.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Labelled<'a> {
    /// A record without a label has no sender.
    Record(Option<Sender>, Kind, &'a [u8]),
    /// The batch has no more records for this reader. It ends in all shuffles with these ids. The report of a table can follow.
    End(Sender, Vec<u64>, Vec<u64>),
}

impl<'a> Labelled<'a> {
    pub(crate) fn read(value: &'a [u8]) -> Result<Self> {
        let Some((kind, mut rest)) = value.strip_prefix(MARK).and_then(<[u8]>::split_first) else {
            return Ok(Labelled::Record(None, Kind::Plain, value));
        };
        let record = |kind, mut rest| codec::take(&mut rest).map(|sender| Labelled::Record(Some(sender), kind, rest));
        let read = match *kind {
            RECORD => record(Kind::Plain, rest),
            DRAINED => codec::take(&mut rest).and_then(|steps| record(Kind::Drained(steps), rest)),
            MISSED => record(Kind::Missed, rest),
            IDS => record(Kind::Ids, rest),
            FAILURE => record(Kind::Failure, rest),
            END => codec::take(&mut rest).and_then(|sender| {
                let shuffles = take_numbers(&mut rest)?;
                let report = if rest.is_empty() { Vec::new() } else { take_numbers(&mut rest)? };
                Some(Labelled::End(sender, shuffles, report))
            }),
            _ => return Err(Error::newer_format("a record of a shuffle", format_args!("label {kind}"))),
        };
        read.ok_or_else(|| Error::new(ErrorKind::Program, "a record of a shuffle ends inside its label"))
    }
}

/// Finds the usual case without reading the sender.
pub(super) fn has_plain_label(record: &Shuffled) -> bool {
    record.value.strip_prefix(MARK).is_some_and(|rest| rest.first() == Some(&RECORD))
}

/// Reads a list without reserving the length that it claims.
fn take_numbers(bytes: &mut &[u8]) -> Option<Vec<u64>> {
    (0..codec::take::<u64>(bytes)?).map(|_| codec::take(bytes)).collect()
}

/// Returns what precedes the value of a record.
pub(super) fn of_record(sender: Sender, kind: Kind) -> Result<Vec<u8>> {
    let mut label = MARK.to_vec();
    match kind {
        Kind::Plain => label.push(RECORD),
        Kind::Drained(steps) => codec::encode(&(DRAINED, steps), &mut label)?,
        Kind::Missed => label.push(MISSED),
        Kind::Ids => label.push(IDS),
        Kind::Failure => label.push(FAILURE),
    }
    codec::encode(&sender, &mut label).map(|()| label)
}

/// Returns the value of the record that ends a batch.
pub(super) fn of_end(sender: Sender, shuffles: &[u64], report: &[u64]) -> Result<Vec<u8>> {
    let mut label = [&MARK[..], &[END]].concat();
    codec::encode(&(sender, shuffles), &mut label)?;
    if !report.is_empty() {
        codec::encode(&report, &mut label)?;
    }
    Ok(label)
}

/// Returns a record as its operator has written it, or `None` if it is the engine's own.
pub(crate) fn unlabelled(record: &Shuffled) -> Result<Option<Shuffled>> {
    Ok(match Labelled::read(&record.value)? {
        Labelled::End(..) | Labelled::Record(_, Kind::Ids | Kind::Failure, _) => None,
        Labelled::Record(.., value) => Some(Shuffled { key: record.key.clone(), value: value.to_vec() }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_keep_their_bytes_and_cut_or_newer_ones_are_errors() {
        let (record, end) = (b"\xFF\xC1mfrom\x01\xFB\xE8\x03\x02v", b"\xFF\xC1mfrom\x02\xFB\xE8\x03\x02\x01\x07");
        assert_eq!(of_record((1000, 2), Kind::Plain).unwrap(), record[..12]);
        assert_eq!(of_end((1000, 2), &[7], &[]).unwrap(), end);
        let with_report = [&end[..], &[2, 9, 8]].concat();
        assert_eq!(of_end((1000, 2), &[7], &[9, 8]).unwrap(), with_report);
        assert_eq!(Labelled::read(&with_report).unwrap(), Labelled::End((1000, 2), vec![7], vec![9, 8]));
        assert_eq!(Labelled::read(record).unwrap(), Labelled::Record(Some((1000, 2)), Kind::Plain, b"v"));
        assert_eq!(Labelled::read(end).unwrap(), Labelled::End((1000, 2), vec![7], vec![]));
        assert_eq!(Labelled::read(b"v").unwrap(), Labelled::Record(None, Kind::Plain, b"v"));
        assert!(Labelled::read(&end[..13]).is_err());
        for (kind, bytes) in
            [(Kind::Drained(9), &[3, 9][..]), (Kind::Missed, &[4]), (Kind::Ids, &[5]), (Kind::Failure, &[6])]
        {
            let label = [&MARK[..], bytes, b"\xFB\xE8\x03\x02"].concat();
            assert_eq!(of_record((1000, 2), kind).unwrap(), label);
            assert_eq!(Labelled::read(&label).unwrap(), Labelled::Record(Some((1000, 2)), kind, b""));
        }
        assert!(Labelled::read(b"\xFF\xC1mfrom\x07").unwrap_err().to_string().contains("newer"));
    }
}
