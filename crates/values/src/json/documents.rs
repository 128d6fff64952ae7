//! Reads a record of which only some parts are JSON, such as a row of a database.

use std::cell::RefCell;

use serde::Deserializer;
use serde_json::Error;

use super::numbers::Number;
use super::read::{Pass, read};
use super::watch::{Failure, Watched};

/// The JSON documents that one pass over a record parses.
pub struct Documents<'a> {
    pass: &'a Pass<'a>,
    texts: RefCell<Vec<u8>>,
}

impl Documents<'_> {
    /// Calls `record` until its numbers have all their digits, like [`from_slice`](super::from_slice).
    pub fn read<T>(mut record: impl FnMut(&Documents<'_>) -> Result<T, Failure<Error>>) -> Result<T, Failure<Error>> {
        let mut value = None;
        passes(&mut |documents| record(documents).map(|read| value = Some(read))).map_err(Failure)?;
        Ok(value.expect("the last pass has succeeded"))
    }

    /// Calls `record` once. A long number reaches its field as a double.
    pub fn read_with_doubles<T>(
        record: impl FnOnce(&Documents<'_>) -> Result<T, Failure<Error>>,
    ) -> Result<T, Failure<Error>> {
        record(&Documents { pass: &Pass::default(), texts: RefCell::default() })
    }

    /// Wraps the parser of the next document.
    ///
    /// ```
    /// use millpond_connector::json::Documents;
    /// use serde::Deserialize;
    ///
    /// let text = "1.000000000000000001";
    /// let read: Result<rust_decimal::Decimal, _> = Documents::read(|documents| {
    ///     Deserialize::deserialize(documents.watch(text, &mut serde_json::Deserializer::from_str(text)))
    /// });
    /// assert_eq!(read.unwrap().to_string(), text);
    /// ```
    pub fn watch<'de, D: Deserializer<'de>>(
        &self,
        text: &str,
        parser: D,
    ) -> impl Deserializer<'de, Error = Failure<D::Error>> {
        self.texts.borrow_mut().extend(text.bytes().chain(*b" "));
        Watched(parser, self.pass)
    }
}

fn passes(record: &mut dyn FnMut(&Documents<'_>) -> Result<(), Failure<Error>>) -> Result<(), Error> {
    // `jsonb` writes a double such as 1e30 as an integer.
    let is_long =
        |number: Number<'_>| number.is_long() && (number.0.contains('.') || number.0 != number.double().to_string());
    // Only a pass shows which parts are JSON, and one that fails ends early.
    let mut known = Vec::new();
    loop {
        let mut seen = Vec::new();
        let outcome = read(&known, is_long, &mut |pass| {
            let documents = Documents { pass, texts: RefCell::default() };
            let outcome = record(&documents);
            seen = documents.texts.take();
            outcome.map_err(Failure::into_inner)
        });
        if seen.len() <= known.len() || !Number::all_in(&seen).any(is_long) {
            return outcome;
        }
        known = seen;
    }
}
