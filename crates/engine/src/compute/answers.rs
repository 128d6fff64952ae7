//! What a batch has learned from outside while it was computed (crates/engine/FORMAT.md, "Answers"). Its next attempt in the same process gets them again.

use bytes::Bytes;
use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::error::Result;
use millpond_connector::time::BatchTime;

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

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut whole = Writer::new();
        whole.list(&self.0, |out, section| {
            out.u8(section.kind as u8);
            out.text(&section.part);
            out.u64(section.time.as_ms());
            out.bytes(&section.bytes);
        });
        whole.into_bytes()
    }

    pub(crate) fn decode(whole: &Bytes) -> Result<Answers> {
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
