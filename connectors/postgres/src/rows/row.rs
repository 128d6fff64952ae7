//! The buffers in which a row is put together.

use std::cell::RefCell;

use super::note::{layout, mark};
use millpond_connector::walk::names::{Texts, texts};

/// The buffers of a larger row are freed.
const KEPT_LIMIT_BYTES: usize = 64 << 10;

thread_local! {
    /// Saves each record from growing four buffers from nothing. A record needs one row, and another for its maps.
    static KEPT: RefCell<Vec<Row>> = RefCell::default();
}

#[derive(Default)]
pub(super) struct Row {
    pub(super) names: Vec<u8>,
    pub(super) values: Vec<u8>,
    pub(super) is_named: bool,
    pub(super) count: u16,
    pub(super) layout: Vec<u8>,
    pub(super) skipped: Vec<u8>,
    pub(super) marks: Vec<[u8; 3]>,
    /// Whether this is no row, and only collects the marks of a list's elements.
    pub(super) is_list: bool,
    /// Whether values of all types count as a `serde_json::Value`.
    pub(super) is_json: bool,
}

impl Row {
    /// Returns an empty row, with the buffers that this thread has [kept](Row::keep).
    pub(super) fn reused(is_json: bool) -> Row {
        let Row { mut names, mut values, mut layout, mut marks, .. } =
            KEPT.with_borrow_mut(Vec::pop).unwrap_or_default();
        [&mut names, &mut values, &mut layout].into_iter().for_each(Vec::clear);
        marks.clear();
        Row { names, values, layout, marks, is_json, ..Row::default() }
    }

    pub(super) fn keep(self) {
        if self.names.capacity() + self.values.capacity() <= KEPT_LIMIT_BYTES {
            KEPT.with_borrow_mut(|kept| kept.push(self));
        }
    }

    /// Begins the next column.
    pub(super) fn column(&mut self, name: Option<&str>) -> &mut Vec<u8> {
        if !self.names.is_empty() {
            self.values.push(b'\t');
        }
        if let Some(name) = name {
            self.is_named = true;
            self.names.extend_from_slice(name.as_bytes());
        }
        self.names.push(0);
        self.layout.push(layout::VALUE);
        self.count = self.count.wrapping_add(1);
        &mut self.values
    }

    /// Marks the next column.
    pub(super) fn mark(&mut self, letters: impl IntoIterator<Item = u8>) {
        let [low, high] = self.count.to_le_bytes();
        self.marks.extend(letters.into_iter().map(|letter| [low, high, letter]));
    }

    pub(super) fn text_mark(&self, type_name: &str) -> Option<u8> {
        match if self.is_json { Texts::Json } else { texts(type_name) } {
            Texts::Literal => None,
            Texts::Json => Some(mark::JSON),
            Texts::Word => Some(mark::WORD),
        }
    }

    pub(super) fn letters(&self) -> impl Iterator<Item = u8> {
        self.marks.iter().map(|[.., letter]| *letter)
    }
}
