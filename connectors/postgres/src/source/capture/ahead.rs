//! [`Ahead`]: messages of the log that were received early, and what they tell about the future of a row.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use millpond_connector::Result;

use crate::source::pgoutput::{self, Message, malformed};
use crate::source::position::Lsn;
use crate::source::record::{Column, Value};

/// About the memory that a waiting message or fact needs besides its text.
const OVERHEAD_BYTES: usize = 128;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Fact {
    /// A row of a relation is deleted, or gets another key. The values of its key are sorted by the names of their columns.
    Leaves(u32, Vec<String>),
    Truncated(u32),
    Committed(u32),
}

#[derive(Default)]
pub(super) struct Ahead {
    waiting: VecDeque<(Bytes, Vec<Fact>)>,
    /// How many of the waiting messages have each fact.
    facts: HashMap<Fact, usize>,
    /// For each relation, name and index of the columns of its primary key, as of the newest message.
    keys: HashMap<u32, Vec<(String, usize)>>,
    /// The transaction of the newest message.
    xid: u32,
    pub(super) bytes: usize,
    /// The end of the newest transaction.
    pub(super) reached: Lsn,
}

impl Ahead {
    /// Must see each message once, when it arrives.
    pub(super) fn follow(&mut self, message: &Message<'_>) {
        match message {
            Message::Begin { xid, .. } => self.xid = *xid,
            Message::Commit { end } => self.reached = *end,
            Message::Relation { table, columns } => self.describe(*table, columns),
            _ => {}
        }
    }

    fn describe(&mut self, relation: u32, columns: &[(Column, bool)]) {
        // `REPLICA IDENTITY FULL` flags all columns, and leaves the primary key as it was.
        let known = self.keys.get(&relation).filter(|_| columns.iter().all(|(_, is_flagged)| *is_flagged));
        let is_key = |(column, is_flagged): &(Column, bool)| {
            known.map_or(*is_flagged, |key| key.iter().any(|(name, _)| *name == column.name))
        };
        let key = columns.iter().zip(0..).filter(|(column, _)| is_key(column));
        let mut key: Vec<_> = key.map(|((column, _), at)| (column.name.clone(), at)).collect();
        key.sort();
        self.keys.insert(relation, key);
    }

    /// Keeps the body of a `CopyData` message for later.
    pub(super) fn push(&mut self, body: Bytes) -> Result<()> {
        let message = pgoutput::parse(&body)?;
        self.follow(&message);
        let facts = match message {
            Message::Commit { .. } => vec![Fact::Committed(self.xid)],
            Message::Truncate(relations) => relations.into_iter().map(Fact::Truncated).collect(),
            Message::Row { table, old: Some(old), new, .. } => {
                let key = self.keys.get(&table).ok_or_else(malformed)?.iter().map(|(_, at)| *at);
                let has_key = |new: Vec<Value<'_>>| {
                    key.clone().all(|at| [old.get(at), Some(&Value::Omitted)].contains(&new.get(at)))
                };
                let texts = key.clone().filter_map(|at| old.get(at).copied()).map(Value::to_text);
                Vec::from_iter((!new.is_some_and(has_key)).then(|| Fact::Leaves(table, texts.collect())))
            }
            _ => Vec::new(),
        };
        facts.iter().for_each(|fact| *self.facts.entry(fact.clone()).or_default() += 1);
        self.bytes += size_bytes(&body, &facts);
        self.waiting.push_back((body, facts));
        Ok(())
    }

    /// Returns the oldest message, whose facts then belong to the past.
    pub(super) fn pop(&mut self) -> Option<Bytes> {
        let (body, facts) = self.waiting.pop_front()?;
        self.bytes -= size_bytes(&body, &facts);
        for fact in facts {
            if let Some(count @ 2..) = self.facts.remove(&fact) {
                self.facts.insert(fact, count - 1);
            }
        }
        if self.waiting.is_empty() {
            (self.waiting, self.facts) = Default::default();
        }
        Some(body)
    }

    pub(super) fn has(&self, fact: &Fact) -> bool {
        self.facts.contains_key(fact)
    }
}

fn size_bytes(body: &[u8], facts: &[Fact]) -> usize {
    body.len() + OVERHEAD_BYTES * (1 + facts.len())
}
