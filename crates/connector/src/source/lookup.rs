//! What a decoder has to ask a server before it can decode a record, such as a schema by its id.
//!
//! A source may ask when it receives the record, and store the answer in the plan. A replay then needs no server, and gets the same answer.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use super::RecordRef;
use crate::error::Result;

/// The server of a decoder.
pub trait Lookup: Send + Sync {
    /// Returns what the value of a record needs, if anything. Must be fast.
    fn question<'a>(&self, record: &RecordRef<'a>) -> Option<&'a [u8]>;

    /// Asks the server, unless the answer is known. An error of the kind `Retry` means that it is away.
    fn ask(&self, question: &[u8]) -> Result<Arc<Answer>>;
}

/// The servers for the key and the value of a record.
#[derive(Clone, Default)]
pub struct Lookups {
    pub key: Option<Arc<dyn Lookup>>,
    pub value: Option<Arc<dyn Lookup>>,
}

#[derive(Default)]
pub struct Answer {
    /// Empty if the server does not know. Only such an answer can change later.
    pub bytes: Vec<u8>,
    /// What the decoder has made of the bytes.
    pub parsed: OnceLock<Box<dyn Any + Send + Sync>>,
}

impl Answer {
    pub fn of(bytes: Vec<u8>) -> Arc<Answer> {
        Arc::new(Answer { bytes, parsed: OnceLock::new() })
    }
}

/// An answer with its question.
#[derive(Clone)]
pub struct Answered {
    pub is_for_key: bool,
    pub question: Vec<u8>,
    pub answer: Arc<Answer>,
}

impl Answered {
    /// Returns what lists of answers are sorted by.
    pub fn order(&self) -> (bool, &[u8]) {
        (self.is_for_key, &self.question)
    }
}
