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
    fn ask(&self, question: &[u8], topic: &str, is_for_key: bool) -> Result<Arc<Answer>>;
}

/// Passes all records of a topic to a function, those of each partition in order.
pub type Scan<'a> = &'a dyn Fn(&mut dyn FnMut(&RecordRef<'_>)) -> Result<()>;

/// A decoder whose server is the topic itself, because a few records are incomplete without earlier ones.
pub trait Recall: Send + Sync {
    /// Must be fast.
    fn is_needed(&self, record: &RecordRef<'_>) -> bool;

    /// Returns the answer for each record. If `may_wait`, an error of the kind `Retry` asks for records that are still to come.
    fn recall(&self, records: &[RecordRef<'_>], scan: Scan<'_>, may_wait: bool) -> Result<Vec<Vec<u8>>>;
}

/// Returns the question under which a record finds the answer of a [`Recall`].
pub fn question_of(record: &RecordRef<'_>) -> Vec<u8> {
    format!("before {}@{} of ", record.partition(), record.offset()).into_bytes()
}

/// The servers for the key and the value of a record.
#[derive(Clone, Default)]
pub struct Lookups {
    pub key: Option<Arc<dyn Lookup>>,
    pub value: Option<Arc<dyn Lookup>>,
    pub earlier: Option<Arc<dyn Recall>>,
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
    /// The name of the topic follows it, unless the answer holds for all topics.
    pub question: Vec<u8>,
    pub answer: Arc<Answer>,
}

impl Answered {
    /// Returns what lists of answers are sorted by.
    pub fn order(&self) -> (bool, &[u8]) {
        (self.is_for_key, &self.question)
    }
}
