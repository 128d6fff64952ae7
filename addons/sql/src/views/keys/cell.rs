//! A sum or an extreme in memory. It is stored as the bytes of its cell, and most are small numbers.

use std::cmp::Ordering;

use datafusion::arrow::datatypes::i256;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::views::row::{self, Cells, Row};

#[derive(Clone, Debug, Default)]
pub(super) enum Cell {
    /// Before the first value.
    #[default]
    Empty,
    Small(i64),
    Other(Box<[u8]>),
}

impl Cell {
    #[inline]
    pub(super) fn of(bytes: &[u8]) -> Cell {
        match row::integer(bytes) {
            Some(number) => Cell::Small(number),
            None if bytes.is_empty() => Cell::Empty,
            None => Cell::Other(bytes.into()),
        }
    }

    #[inline]
    pub(super) fn with_bytes<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Cell::Empty => read(&[]),
            Cell::Small(number) => row::with_integer(*number, read),
            Cell::Other(bytes) => read(bytes),
        }
    }

    pub(super) fn number(&self) -> i256 {
        match self {
            Cell::Empty => i256::ZERO,
            Cell::Small(number) => (*number).into(),
            Cell::Other(bytes) => row::number(bytes),
        }
    }

    /// Adds a multiple of another number. Returns `None` if that overflows 256 bits.
    #[inline]
    pub(super) fn add(&mut self, other: &[u8], times: i64) -> Option<()> {
        let small = match self {
            Cell::Empty => Some(0),
            Cell::Small(sum) => Some(*sum),
            Cell::Other(_) => None,
        };
        *self = match small.and_then(|sum| row::integer(other)?.checked_mul(times)?.checked_add(sum)) {
            Some(sum) => Cell::Small(sum),
            None => {
                let mut sum = Row::default();
                sum.push_wide(row::number(other).checked_mul(times.into())?.checked_add(self.number())?);
                Cell::of(&sum)
            }
        };
        Some(())
    }

    /// Becomes the other cell, if that lies in this direction.
    #[inline]
    pub(super) fn extend(&mut self, other: &[u8], direction: Ordering) {
        let order = match (&*self, row::integer(other)) {
            (Cell::Empty, _) => direction,
            (Cell::Small(own), Some(other)) => other.cmp(own),
            (own, _) => own.with_bytes(|own| other.cmp(own)),
        };
        if order == direction {
            *self = Cell::of(other);
        }
    }
}

impl Serialize for Cell {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        self.with_bytes(|bytes| to.serialize_bytes(bytes))
    }
}

impl<'de> Deserialize<'de> for Cell {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Cell, D::Error> {
        Row::deserialize(from).map(|row| Cell::of(&row))
    }
}
