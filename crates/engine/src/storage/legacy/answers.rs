//! The answers that earlier releases have logged with a plan, in pieces. Its replay needs them.

use millpond_connector::bytes::Reader;
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

use crate::compute::answers::Answers;

/// Pieces were logged as blocks of this source.
pub(crate) const SOURCE: &str = "/answers";
/// In a task log, a piece followed this version.
pub(crate) const RECORD_VERSION: u32 = 4;
const VERSION: u8 = 1;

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
    use crate::compute::answers::{Kind, Section};

    const BATCH: BatchTime = BatchTime::from_ms(7);
    const PIECE: [u8; 40] =
        *b"\x01\x07\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01\0\0\0\x02\x01\0\0\0a\x07\0\0\0\0\0\0\0\x01\0\0\0\x09";

    fn found() -> Option<(BatchTime, Answers)> {
        let section = Section { kind: Kind::Requests, part: "a".into(), time: BATCH, bytes: vec![9].into() };
        Some((BATCH, Answers(vec![section])))
    }

    #[test]
    fn only_a_whole_series_of_pieces_counts() {
        let piece = |(bytes, index): (&[u8], u8)| [&PIECE[..9], &[index, 0, 0, 0, 3, 0, 0, 0], bytes].concat();
        let (all, mut pieces) = (Vec::from_iter(PIECE[17..].chunks(8).zip(0..).map(piece)), Pieces::default());
        for index in [1, 2, 0, 2, 1, 0, 1, 0, 1] {
            assert_eq!(pieces.add(&all[index]).unwrap(), None);
        }
        assert_eq!(pieces.add(&all[2]).unwrap(), found());
    }

    #[test]
    fn a_piece_has_its_layout_and_a_newer_one_is_called_newer() {
        assert_eq!(Pieces::default().add(&PIECE).unwrap(), found());
        for version_or_kind in [0, 21] {
            let mut newer = PIECE;
            newer[version_or_kind] = 99;
            assert!(Pieces::default().add(&newer).unwrap_err().to_string().contains("newer"));
        }
    }
}
