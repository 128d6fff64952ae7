//! Log entries and their encoding (crates/engine/FORMAT.md, "Entries of the log").

use super::short_plan::ShortPlan;
use crate::bytes::{Reader, Writer};
use crate::error::Result;
use crate::legacy::{self, EarlierPlan};
use crate::plan::{BlockId, PartitionPosition, Plan};
use crate::time::BatchTime;

const PLAN: u8 = 6;
const SHORT_PLAN: u8 = 7;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEntry {
    /// Records of one source, received together.
    Block(Block),
    /// The input of a batch.
    Plan(BatchPlan),
    /// The random id of a process start, logged before the start fences any other process.
    Run([u8; 16]),
    /// The name of a sink that has committed its first cursor. From then on, a missing cursor is an error.
    SinkIntroduced(String),
    /// A plan that omits the positions it shares with an earlier plan.
    ShortPlan(ShortPlan),
}

/// Consecutive records of one source, logged as a unit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// Name of the source.
    pub source: String,
    /// Number of records.
    pub records: u64,
    /// The position that the sender passed with the records. A receiver gets it back at restart.
    pub position: Vec<u8>,
    /// The records, in the source's own encoding.
    pub payload: Vec<u8>,
}

/// The input of a batch, or of a series of batches of which only the first has input.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchPlan {
    /// The batch that holds the input.
    pub first: BatchTime,
    /// The last batch of the series; equal to `first` for a single batch. Cursors refer to the plan by this time.
    pub last: BatchTime,
    /// The input from each source, including sources without any.
    pub sources: Vec<SourcePlan>,
    /// Each table that is joined by time, with the moment in ms up to which it is complete after the batch.
    pub tables: Vec<(String, u64)>,
    /// For how long the sources were watched, unless that is one interval. It is 0 for a batch that only takes backlogs.
    pub elapsed_ms: Option<u64>,
    /// In how much time the input has arrived, if that raises the limit of dead letters.
    pub span_ms: Option<u64>,
    /// How far batch time was ahead of the clock, if that is notable.
    pub lead_ms: Option<u64>,
    /// The hash of this plan and all plans before it.
    pub chain: u64,
    /// Set by the decoder if an earlier release has made the plan.
    pub earlier: Option<Box<EarlierPlan>>,
}

/// The input that a batch takes from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePlan {
    /// Name of the source.
    pub source: String,
    /// The records to read.
    pub plan: Plan,
}

impl BatchPlan {
    /// Returns the number of records from all sources.
    pub fn records(&self) -> u64 {
        self.sources.iter().fold(0, |sum, source| sum.saturating_add(source.plan.records))
    }

    /// Computes the chain hash of this plan: everything except `chain`, hashed with `previous`.
    ///
    /// ```
    /// use millpond_connector::BatchTime;
    /// use millpond_connector::log::{BatchPlan, LogEntry};
    /// let time = BatchTime::from_ms(1000);
    /// let mut plan = BatchPlan { first: time, last: time, ..BatchPlan::default() };
    /// plan.chain = plan.chain_from(7);
    /// assert_eq!(plan.records(), 0);
    /// println!("{} with the chain hash {}", LogEntry::Plan(plan.clone()).name(), plan.chain);
    /// ```
    pub fn chain_from(&self, previous: u64) -> u64 {
        let mut out = Writer::new();
        out.u64(previous);
        self.write_body(&mut out);
        xxhash_rust::xxh3::xxh3_64(out.as_bytes())
    }

    /// Returns the list of sources as the plan's layout has it.
    pub(super) fn stored_sources(&self) -> impl Iterator<Item = &SourcePlan> {
        self.sources.iter().chain(self.earlier.iter().flat_map(|earlier| &earlier.false_source))
    }

    pub(super) fn stored_sources_mut(&mut self) -> impl Iterator<Item = &mut SourcePlan> {
        self.sources.iter_mut().chain(self.earlier.iter_mut().flat_map(|earlier| &mut earlier.false_source))
    }

    fn write_body(&self, out: &mut Writer) {
        out.u64(self.first.as_ms());
        out.u64(self.last.as_ms());
        out.list(&Vec::from_iter(self.stored_sources()), |out, source| {
            out.text(&source.source);
            out.u64(source.plan.records);
            out.bytes(&source.plan.read);
            out.list(&source.plan.blocks, |out, block| out.fixed(&block.0));
            out.list(&source.plan.positions, write_position);
            out.list(source.plan.watermark_ms.as_slice(), |out, ms| out.u64(*ms));
        });
        if self.earlier.is_none() {
            out.list(&self.tables, |out, (table, ms)| {
                out.text(table);
                out.u64(*ms);
            });
            for ms in [self.elapsed_ms, self.span_ms, self.lead_ms] {
                out.list(ms.as_slice(), |out, ms| out.u64(*ms));
            }
        }
    }

    /// Reads the plan in an entry of this kind.
    fn read(bytes: &mut Reader<'_>, kind: u8) -> Result<BatchPlan> {
        let plan = BatchPlan {
            first: BatchTime::from_ms(bytes.u64()?),
            last: BatchTime::from_ms(bytes.u64()?),
            sources: bytes.list(|bytes| {
                Ok(SourcePlan {
                    source: bytes.text()?,
                    plan: Plan {
                        records: bytes.u64()?,
                        read: bytes.bytes()?.to_vec(),
                        blocks: bytes.list(|bytes| Ok(BlockId(bytes.fixed()?)))?,
                        positions: bytes.list(read_position)?,
                        watermark_ms: bytes.optional(Reader::u64)?,
                    },
                })
            })?,
            ..BatchPlan::default()
        };
        if kind < PLAN {
            return legacy::plans::translate(BatchPlan { chain: bytes.u64()?, ..plan });
        }
        Ok(BatchPlan {
            tables: bytes.list(|bytes| Ok((bytes.text()?, bytes.u64()?)))?,
            elapsed_ms: bytes.optional(Reader::u64)?,
            span_ms: bytes.optional(Reader::u64)?,
            lead_ms: bytes.optional(Reader::u64)?,
            chain: bytes.u64()?,
            ..plan
        })
    }
}

/// Writes a position. The checkpoint's manifest uses this encoding too.
///
/// ```
/// use millpond_connector::bytes::{Reader, Writer};
/// use millpond_connector::log::{read_position, write_position};
/// use millpond_connector::source::PartitionPosition;
/// let position = PartitionPosition { partition: "orders/0".into(), position: vec![7] };
/// let mut out = Writer::new();
/// write_position(&mut out, &position);
/// assert_eq!(read_position(&mut Reader::new("a position", out.as_bytes()))?, position);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
pub fn write_position(out: &mut Writer, position: &PartitionPosition) {
    out.text(&position.partition);
    out.bytes(&position.position);
}

/// Reads a position written by [`write_position`].
pub fn read_position(bytes: &mut Reader<'_>) -> Result<PartitionPosition> {
    Ok(PartitionPosition { partition: bytes.text()?, position: bytes.bytes()?.to_vec() })
}

impl LogEntry {
    /// Describes the entry in error messages.
    pub fn name(&self) -> &'static str {
        match self {
            LogEntry::Block(_) => "a block",
            LogEntry::Plan(_) => "a batch plan",
            LogEntry::Run(_) => "a start of the process",
            LogEntry::SinkIntroduced(_) => "the introduction of a sink",
            LogEntry::ShortPlan(_) => "a short batch plan",
        }
    }

    /// Returns the kind byte of the entry's log frame.
    pub fn kind(&self) -> u8 {
        match self {
            LogEntry::Block(_) => 1,
            LogEntry::Plan(plan) if plan.earlier.is_some() => legacy::plans::PLAN,
            LogEntry::Plan(_) => PLAN,
            LogEntry::Run(_) => 3,
            LogEntry::SinkIntroduced(_) => 4,
            LogEntry::ShortPlan(short) if short.plan.earlier.is_some() => legacy::plans::SHORT_PLAN,
            LogEntry::ShortPlan(_) => SHORT_PLAN,
        }
    }

    /// Encodes the payload of the entry's log frame. Length and checksum are part of the frame.
    ///
    /// ```
    /// use millpond_connector::log::LogEntry;
    /// let entry = LogEntry::SinkIntroduced("counts".into());
    /// assert_eq!(LogEntry::decode(entry.kind(), &entry.encode())?, entry);
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        match self {
            LogEntry::Block(block) => {
                out.text(&block.source);
                out.u64(block.records);
                out.bytes(&block.position);
                out.rest(&block.payload);
            }
            LogEntry::Plan(plan) => {
                plan.write_body(&mut out);
                out.u64(plan.chain);
            }
            LogEntry::Run(run) => out.fixed(run),
            LogEntry::SinkIntroduced(name) => out.text(name),
            LogEntry::ShortPlan(ShortPlan { whole, indexes, plan }) => {
                out.fixed(&whole.0);
                out.list(indexes, |out, indexes| out.list(indexes, |out, index| out.u32(*index)));
                plan.write_body(&mut out);
                out.u64(plan.chain);
            }
        }
        out.into_bytes()
    }

    /// Decodes an entry encoded by [`encode`](LogEntry::encode).
    ///
    /// # Errors
    /// [`Restore`](crate::ErrorKind::Restore) if the bytes are malformed.
    /// [`Configuration`](crate::ErrorKind::Configuration) for a newer format.
    pub fn decode(kind: u8, payload: &[u8]) -> Result<LogEntry> {
        let mut bytes = Reader::new("an entry of the log", payload);
        let entry = match kind {
            1 => LogEntry::Block(Block {
                source: bytes.text()?,
                records: bytes.u64()?,
                position: bytes.bytes()?.to_vec(),
                payload: bytes.rest().to_vec(),
            }),
            PLAN | legacy::plans::PLAN => LogEntry::Plan(BatchPlan::read(&mut bytes, kind)?),
            3 => LogEntry::Run(bytes.fixed()?),
            4 => LogEntry::SinkIntroduced(bytes.text()?),
            SHORT_PLAN | legacy::plans::SHORT_PLAN => LogEntry::ShortPlan(ShortPlan {
                whole: BlockId(bytes.fixed()?),
                indexes: bytes.list(|bytes| bytes.list(Reader::u32))?,
                plan: BatchPlan::read(&mut bytes, kind)?,
            }),
            _ => return Err(bytes.unknown("kind", kind)),
        };
        bytes.end()?;
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries() -> Vec<LogEntry> {
        let plan = Plan {
            read: vec![1, 2],
            blocks: vec![BlockId([7; 16])],
            positions: vec![PartitionPosition { partition: "t/0".into(), position: vec![9] }],
            records: 3,
            watermark_ms: Some(500),
        };
        let plan = BatchPlan {
            first: BatchTime::from_ms(1000),
            last: BatchTime::from_ms(3000),
            sources: vec![SourcePlan { source: "s".into(), plan }],
            span_ms: Some(2000),
            chain: 77,
            ..BatchPlan::default()
        };
        vec![
            LogEntry::Block(Block { source: "s".into(), records: 2, position: vec![5], payload: vec![0; 100] }),
            LogEntry::Plan(plan.clone()),
            LogEntry::Run([3; 16]),
            LogEntry::SinkIntroduced("out".into()),
            LogEntry::ShortPlan(ShortPlan { whole: BlockId([8; 16]), indexes: vec![vec![4]], plan }),
        ]
    }

    #[test]
    fn entries_come_back_as_written() {
        for entry in entries() {
            assert_eq!(LogEntry::decode(entry.kind(), &entry.encode()).ok(), Some(entry));
        }
    }

    #[test]
    fn a_source_has_one_watermark_or_none_and_the_chain_covers_it() {
        let Some(LogEntry::Plan(mut plan)) = entries().into_iter().nth(1) else { panic!("a plan is the second") };
        let with = plan.chain_from(1);
        let bytes = LogEntry::Plan(plan.clone()).encode();
        plan.sources[0].plan.watermark_ms = None;
        assert_ne!(plan.chain_from(1), with);
        let mut two = Writer::new();
        two.list(&[500, 500], |out, ms| out.u64(*ms));
        // The list of watermarks precedes the tables, the three times and the chain.
        let head = &bytes[..bytes.len() - 8 - 24 - 12];
        let error = LogEntry::decode(PLAN, &[head, two.as_bytes(), &[0; 24]].concat()).unwrap_err();
        assert!(error.to_string().contains("2 elements, expected at most one"), "{error}");
    }

    #[test]
    fn cut_entries_are_errors() {
        // A truncated block is not detected here: its payload is the rest of the frame, whose length is checked by the
        // frame.
        for entry in entries().into_iter().skip(1) {
            let bytes = entry.encode();
            for length in 0..bytes.len() {
                assert!(LogEntry::decode(entry.kind(), &bytes[..length]).is_err(), "{entry:?} cut to {length}");
            }
        }
        assert!(LogEntry::decode(200, &[]).is_err());
    }
}
