//! Collects decoded records into chunks for the engine, and applies the policy for malformed ones.

use std::sync::Arc;

use std::fmt;

use millpond_values::reasons::without_values;

use super::{Decode, MalformedRecord, RecordRef, SourceOutput, parsed_later};
use crate::Legacy;
use crate::chunk::{chunk, chunk_len};
use crate::error::{BoxError, Error, ErrorKind, Result};
use crate::remedy::Term;

/// Stands before the reason why a record is malformed, which may quote the record.
const MALFORMED: &str = "the record is malformed: ";
/// Follows the reason. Its words up to the comma mark where the reason ends.
const WAY_OUT: Term = Term(
    ". Correct the decoder, skip malformed records (`skip_malformed`), or read them as a second stream (`split_malformed`)",
    ". To drop such records, pass skip_malformed=True to the source",
);

type Describe<'a> = Box<dyn FnOnce() -> MalformedRecord + 'a>;

/// Returns the text of an error without the reason why a record is malformed, because the reason may quote the record.
///
/// ```
/// use millpond_connector::source::without_record;
///
/// let text = "payments/2, offset 7: the record is malformed: no amount in `4111 1111`. Correct the decoder";
/// assert_eq!(without_record(text), "payments/2, offset 7: the record is malformed. Correct the decoder");
/// assert_eq!(without_record("the disk is full"), "the disk is full");
/// ```
pub fn without_record(text: &str) -> String {
    let way_out = WAY_OUT.to_string();
    let mark = way_out.split(',').next().unwrap_or_default();
    let cut = text.split_once(MALFORMED).and_then(|(before, rest)| Some((before, rest.rsplit_once(mark)?.1)));
    match cut {
        Some((before, after)) => format!("{before}{}{mark}{after}", MALFORMED.trim_end_matches(": ")),
        None => text.to_owned(),
    }
}

/// What happens to malformed records that the program does not read as a second stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnMalformed {
    /// The task fails, and the context stops with an error that names the record.
    #[default]
    Stop,
    /// The record is counted and skipped.
    Skip,
}

/// Collects decoded records into chunks, and applies the policy for malformed ones.
///
/// For implementations of [`SourcePartition::compute`](crate::source::SourcePartition::compute).
pub struct Chunks<'a, T> {
    out: &'a mut dyn SourceOutput<T>,
    chunk: Vec<T>,
    on_malformed: OnMalformed,
    wants_malformed: bool,
    skipped: u64,
    /// Where the first skipped record was read.
    first_skipped: String,
    total: u64,
    legacy: Arc<Legacy>,
    refuses_placeholders: bool,
    is_screened: bool,
    /// The output has been asked about the record that comes next.
    is_admitted: bool,
}

impl<'a, T> Chunks<'a, T> {
    /// Returns an empty collection that passes its chunks to `out`.
    pub fn new(out: &'a mut dyn SourceOutput<T>, on_malformed: OnMalformed) -> Self {
        let wants_malformed = out.wants_malformed();
        Chunks {
            is_screened: out.screens(),
            is_admitted: false,
            legacy: out.legacy(),
            refuses_placeholders: out.refuses_placeholders(),
            out,
            chunk: Vec::new(),
            on_malformed,
            wants_malformed,
            skipped: 0,
            first_skipped: String::new(),
            total: 0,
        }
    }

    /// Returns how the batch differs from those of this release, for records that you decode yourself.
    pub fn legacy(&self) -> &Arc<Legacy> {
        &self.legacy
    }

    /// Decodes a record and adds its item. `origin` says where the record was read, for example `topic orders,
    /// partition 3, offset 4711`; it is called only for malformed records.
    ///
    /// ```
    /// use millpond_connector::source::{Chunks, OnMalformed, RecordRef, SourceOutput, Utf8};
    /// /// What a partition does with its records.
    /// fn compute(values: &[&[u8]], out: &mut dyn SourceOutput<String>) -> millpond_connector::Result<u64> {
    ///     let mut chunks = Chunks::new(out, OnMalformed::Skip);
    ///     chunks.push("decoded elsewhere".to_owned())?;
    ///     for (value, offset) in values.iter().zip(0..) {
    ///         let record = RecordRef::new("lines", 0, offset, Some(value));
    ///         chunks.decode(&Utf8, &record, || format!("lines, offset {offset}"))?;
    ///     }
    ///     println!("{} of {} records are malformed", chunks.skipped(), chunks.total());
    ///     chunks.finish()
    /// }
    /// ```
    ///
    /// # Errors
    /// If the record is malformed and the policy is [`OnMalformed::Stop`], or if `out` returns an error.
    #[inline]
    pub fn decode<D: Decode<Item = T>>(
        &mut self,
        decoder: &D,
        record: &RecordRef<'_>,
        origin: impl FnOnce() -> String,
    ) -> Result<()> {
        if self.is_screened {
            return self.decode_screened(decoder, record, origin());
        }
        match decoder.decode(&self.in_batch(record)) {
            Ok(item) => self.push(item),
            Err(reason) => self.failed(reason, |reason| record.malformed(origin(), record.explain(reason))),
        }
    }

    #[inline]
    fn in_batch<'r>(&'r self, record: &RecordRef<'r>) -> RecordRef<'r> {
        record.with_legacy(&self.legacy).refusing_placeholders(self.refuses_placeholders)
    }

    #[cold]
    fn decode_screened<D: Decode<Item = T>>(
        &mut self,
        decoder: &D,
        record: &RecordRef<'_>,
        origin: String,
    ) -> Result<()> {
        let describe = || {
            let raw = record.malformed(origin.clone(), String::new());
            MalformedRecord { value: decoder.readable(record).or(raw.value), ..raw }
        };
        match self.admits(describe).then(|| decoder.decode(&self.in_batch(record))) {
            None => Ok(()),
            Some(Ok(item)) => self.push(item),
            Some(Err(reason)) => self.failed(reason, |reason| record.malformed(origin, record.explain(reason))),
        }
    }

    /// Returns whether the next record belongs to the batch. Call it before you decode a record yourself, so that it can be skipped.
    #[inline]
    pub fn admits(&mut self, record: impl Fn() -> MalformedRecord) -> bool {
        if !self.is_screened {
            return true;
        }
        self.is_admitted = self.out.admits(&record);
        self.total += u64::from(!self.is_admitted);
        self.is_admitted
    }

    /// Handles the error of a decoder.
    #[cold]
    pub fn failed(&mut self, reason: BoxError, record: impl FnOnce(&BoxError) -> MalformedRecord) -> Result<()> {
        if reason.is::<super::WrongSetting>() {
            return Err(Error::configuration(format!("{}: {reason}", record(&reason).origin)));
        }
        if Error::says_later(&reason) {
            return Err(has_to_wait(record(&reason), reason));
        }
        self.reject(|| record(&reason))
    }

    /// Adds a decoded record.
    ///
    /// # Errors
    /// If `out` returns an error.
    #[inline]
    pub fn push(&mut self, record: T) -> Result<()> {
        if self.is_screened {
            (self.is_admitted, self.total) = (false, self.total + 1);
            return self.out.records(vec![record]);
        }
        if self.chunk.len() == chunk_len::<T>() {
            self.flush()?;
        }
        self.chunk.push(record);
        Ok(())
    }

    /// Applies the policy to a malformed record. `record` is called only if its content is needed.
    ///
    /// ```
    /// use millpond_connector::source::{Chunks, MalformedRecord};
    /// /// Handles a record that was found to be damaged before any decoder saw it.
    /// fn damaged(chunks: &mut Chunks<'_, String>, offset: u64) -> millpond_connector::Result<()> {
    ///     chunks.reject(|| MalformedRecord {
    ///         origin: format!("lines, offset {offset}"),
    ///         reason: "its checksum is wrong".into(),
    ///         key: None,
    ///         value: None,
    ///         headers: Vec::new(),
    ///     })
    /// }
    /// ```
    ///
    /// # Errors
    /// If the policy is [`OnMalformed::Stop`], or if `out` returns an error.
    #[cold]
    pub fn reject(&mut self, record: impl FnOnce() -> MalformedRecord) -> Result<()> {
        self.reject_boxed(Box::new(record))
    }

    fn reject_boxed(&mut self, record: Describe<'_>) -> Result<()> {
        if !self.is_screened || self.is_admitted {
            return self.apply_policy(record);
        }
        let record = record();
        if self.admits(|| record.clone()) { self.apply_policy(Box::new(|| record)) } else { Ok(()) }
    }

    fn apply_policy(&mut self, record: Describe<'_>) -> Result<()> {
        self.is_admitted = false;
        self.total += 1;
        if self.wants_malformed {
            return self.out.malformed(record());
        }
        let MalformedRecord { origin, reason, .. } = record();
        if self.on_malformed == OnMalformed::Skip {
            parsed_later::note_skipped(&origin, &reason, 1);
            if self.skipped == 0 {
                self.first_skipped = origin;
            }
            self.skipped += 1;
            return Ok(());
        }
        parsed_later::note_malformed(&origin, 1);
        Err(Error::new(ErrorKind::Program, format!("{origin}: {MALFORMED}{}{WAY_OUT}", without_values(&reason))))
    }

    /// Passes on the last chunk. Returns the number of records, including malformed ones.
    ///
    /// # Errors
    /// If `out` returns an error.
    pub fn finish(mut self) -> Result<u64> {
        self.flush()?;
        if self.skipped > 0 {
            self.out.skipped(self.skipped, &self.first_skipped);
        }
        Ok(self.total)
    }

    /// Returns the number of records so far, including malformed ones.
    pub fn total(&self) -> u64 {
        self.total + self.chunk.len() as u64
    }

    /// Returns the number of records skipped so far.
    pub fn skipped(&self) -> u64 {
        self.skipped
    }

    fn flush(&mut self) -> Result<()> {
        if self.chunk.is_empty() {
            return Ok(());
        }
        self.total += self.chunk.len() as u64;
        self.out.records(std::mem::replace(&mut self.chunk, chunk()))
    }
}

fn has_to_wait(record: MalformedRecord, reason: BoxError) -> Error {
    Error::of_function(format!("{}: the decoder has to wait", record.origin), reason)
}

impl<T> fmt::Debug for Chunks<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Chunks").field("waiting", &self.chunk.len()).field("total", &self.total).finish_non_exhaustive()
    }
}
