//! What a batch has learned from outside while it was computed (docs/formats.md, "Answers"). With its plan, that determines a replay.

use bytes::Bytes;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;
use millpond_connector::log::{Block, LogEntry};
use millpond_connector::time::BatchTime;

/// Pieces are logged as blocks of this source. No real one has a slash in its name.
pub(crate) const SOURCE: &str = "/answers";
const VERSION: u8 = 1;
/// A piece fits into a Kafka record with the default limit.
const PIECE_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Requests with their answers.
    LookUps = 1,
    /// New calls with effects, and their ids.
    Requests = 2,
    /// The results of such calls.
    Outcomes = 3,
    /// A record that is left out.
    Skipped = 4,
}

/// What one operator or source has learned at one batch time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) kind: Kind,
    pub(crate) part: String,
    pub(crate) time: BatchTime,
    pub(crate) bytes: Bytes,
}

/// All that belongs to one plan. Sections are only ever added, and later ones take precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answers(pub(crate) Vec<Section>);

impl Answers {
    pub(crate) fn bytes(&self) -> u64 {
        self.0.iter().map(|section| section.bytes.len() as u64).sum()
    }

    /// Encodes the answers of the plan that ends at `batch`, in at least one piece.
    pub(crate) fn pieces(&self, batch: BatchTime) -> Vec<Vec<u8>> {
        let mut whole = Writer::new();
        whole.list(&self.0, |out, section| {
            out.u8(section.kind as u8);
            out.text(&section.part);
            out.u64(section.time.as_ms());
            out.bytes(&section.bytes);
        });
        let pieces = whole.as_bytes().chunks(PIECE_BYTES);
        let count = pieces.len() as u32;
        let piece = |(bytes, index)| {
            let mut out = Writer::new();
            out.u8(VERSION);
            out.u64(batch.as_ms());
            out.u32(index);
            out.u32(count);
            out.rest(bytes);
            out.into_bytes()
        };
        pieces.zip(0..).map(piece).collect()
    }

    /// Returns the pieces as entries of the log.
    pub(crate) fn entries(&self, batch: BatchTime) -> Vec<LogEntry> {
        let block = |payload| Block { source: SOURCE.into(), records: 0, position: Vec::new(), payload };
        self.pieces(batch).into_iter().map(block).map(LogEntry::Block).collect()
    }

    fn decode(whole: &Bytes) -> Result<Answers> {
        let mut reader = Reader::new("the answers of a batch", whole);
        let sections = reader.list(|reader| {
            let number = reader.u8()?;
            let kinds = [Kind::LookUps, Kind::Requests, Kind::Outcomes, Kind::Skipped];
            let kind =
                kinds.into_iter().find(|kind| *kind as u8 == number).ok_or_else(|| reader.unknown("kind", number))?;
            let (part, time) = (reader.text()?, BatchTime::from_ms(reader.u64()?));
            Ok(Section { kind, part, time, bytes: whole.slice_ref(reader.bytes()?) })
        })?;
        reader.end().map(|()| Answers(sections))
    }
}

/// Joins pieces. A series without its beginning was cleaned from the log, and one without its end was never committed.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// The batch and the index of the next piece.
    next: Option<(u64, u32)>,
    bytes: Vec<u8>,
}

impl Pieces {
    /// Adds the next piece. After the last one of a batch, returns its answers.
    pub(crate) fn add(&mut self, piece: &[u8]) -> Result<Option<(BatchTime, Answers)>> {
        let mut reader = Reader::new("the answers of a batch", piece);
        reader.version(VERSION)?;
        let (batch_ms, index, count) = (reader.u64()?, reader.u32()?, reader.u32()?);
        if index == 0 {
            self.bytes.clear();
        } else if self.next.take() != Some((batch_ms, index)) {
            return Ok(None);
        }
        self.bytes.extend_from_slice(reader.rest());
        self.next = Some((batch_ms, index + 1)).filter(|(_, next)| *next < count);
        let whole =
            self.next.is_none().then(|| Answers::decode(&std::mem::take(&mut self.bytes).into())).transpose()?;
        Ok(whole.map(|answers| (BatchTime::from_ms(batch_ms), answers)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BATCH: BatchTime = BatchTime::from_ms(7);

    fn answers(bytes: Vec<u8>) -> Answers {
        Answers(vec![Section { kind: Kind::Requests, part: "a".into(), time: BATCH, bytes: bytes.into() }])
    }

    #[test]
    fn only_a_whole_series_of_pieces_counts() {
        let large = answers(vec![1; 2 * PIECE_BYTES]);
        let (all, mut pieces) = (large.pieces(BATCH), Pieces::default());
        for index in [1, 2, 0, 2, 1, 0, 1, 0, 1] {
            assert_eq!(pieces.add(&all[index]).unwrap(), None);
        }
        assert_eq!(pieces.add(&all[2]).unwrap(), Some((BATCH, large)));
    }

    #[test]
    fn a_piece_has_its_layout_and_a_newer_one_is_called_newer() {
        let piece =
            *b"\x01\x07\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x02\x01\0\0\0a\x07\0\0\0\0\0\0\0\x01\0\0\0\x09";
        assert_eq!(answers(vec![9]).pieces(BATCH), [piece]);
        for version_or_kind in [0, 21] {
            let mut newer = piece;
            newer[version_or_kind] = 99;
            assert!(Pieces::default().add(&newer).unwrap_err().to_string().contains("newer"));
        }
    }
}
