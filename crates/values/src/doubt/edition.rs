//! The edition of a program, and the doubts that it allows.

use super::{Doubt, Treatment};
use crate::error::{Error, Result};

/// Separates a place from a part of it, as in `orders-out:paid_at`.
pub(super) const PART: char = ':';
/// Follows the name of a view in those of its operators.
#[doc(hidden)]
pub const VIEW_PART: &str = ".sql-";

/// What a program, or the plan of a batch, says about doubts.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edition {
    pub number: u32,
    /// Each with its place.
    pub allowed: Vec<(Doubt, String)>,
}

impl Default for Edition {
    fn default() -> Self {
        Edition { number: 1, allowed: Vec::new() }
    }
}

impl Edition {
    const NEWEST: u32 = 2;

    pub fn validate(&self) -> Result<()> {
        if (1..=Edition::NEWEST).contains(&self.number) {
            return Ok(());
        }
        let (number, newest) = (self.number, Edition::NEWEST);
        Err(Error::configuration(format!(
            "the edition is {number}, but this release has 1 to {newest}. Choose {newest}"
        )))
    }

    /// Returns what a plan records: all that can change the results of its batch. That is nothing for the first edition.
    pub fn encode(&self) -> Vec<u8> {
        if !self.is_on() {
            return Vec::new();
        }
        let kept = self.allowed.iter().filter(|(doubt, _)| matches!(doubt.row().treatment, Treatment::SafeDefault(_)));
        let texts = kept.flat_map(|(doubt, place)| [doubt.name(), place]);
        // UTF-8 never has this byte.
        [self.number as u8].into_iter().chain(texts.flat_map(|text| [0xff].into_iter().chain(text.bytes()))).collect()
    }

    /// Returns `None` if the bytes are not from this release or an earlier one.
    pub fn decode(bytes: &[u8]) -> Option<Edition> {
        let mut parts = bytes.split(|byte| *byte == 0xff);
        let mut edition = match parts.next()? {
            [] if bytes.is_empty() => Edition::default(),
            [2] => Edition { number: 2, ..Edition::default() },
            _ => return None,
        };
        while let Some(name) = parts.next() {
            let doubt = Doubt::named(std::str::from_utf8(name).ok()?).ok()?;
            edition.allowed.push((doubt, std::str::from_utf8(parts.next()?).ok()?.to_owned()));
        }
        Some(edition)
    }

    pub(super) fn is_on(&self) -> bool {
        self.number > 1
    }

    /// A place includes its parts.
    pub(super) fn allows(&self, doubt: Doubt, place: &str) -> bool {
        let is_within = |at: &str| {
            place
                .strip_prefix(at)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(PART) || rest.starts_with(VIEW_PART))
        };
        self.allowed.iter().any(|(allowed, at)| *allowed == doubt && is_within(at))
    }

    pub(super) fn prevents(&self, doubt: Doubt, place: &str) -> bool {
        self.is_on() && !self.allows(doubt, place)
    }

    /// Returns the ways out, in the language of the program.
    pub(super) fn remedy(&self, doubt: Doubt, place: &str) -> String {
        let row = doubt.row();
        let (remedy, accept) = match crate::remedy::is_python() {
            false => (row.rust, format!("call allow({doubt:?}, {place:?}) on the builder")),
            true => (row.python, format!("call allow({:?}, {place:?}) on the context", row.name)),
        };
        format!("{} To accept it, {accept}", remedy.replace('`', "")).trim_start().to_owned()
    }
}
