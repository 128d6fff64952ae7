//! Asks a decoder's server about the records that arrive, and keeps its answers in the plans (crates/engine/FORMAT.md, "Answers in the plans of a Kafka source").

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_connector::bytes::{Reader, Writer};
use millpond_connector::guard::{self, Place};
use millpond_connector::source::lookup::{Answer, Answered, Lookup, Lookups, Scan, question_of};
use millpond_connector::source::{PartitionPosition, RecordRef};
use millpond_connector::{ErrorKind, Result};

use super::fetcher::Fetcher;
use super::queues::{Key, Queues};
use crate::messages::Messages;

const VERSION: u8 = 1;
const POSITION_BYTES: usize = 60 << 10;
/// Maximum size of the answers in a plan that no waiting record needs. They let a start continue while the server is away.
const SPARE_BYTES: usize = 16 << 10;
/// Pause between two attempts while the server is away.
const PAUSE: Duration = Duration::from_millis(500);

/// Maximum wait for a record that another partition should get at the same time.
const SIBLING_LIMIT: Duration = Duration::from_secs(10);

/// Whether it is about a key, and the question.
type Question = (bool, Vec<u8>);

/// Shared by a source and its thread.
#[derive(Default)]
pub(crate) struct Answers {
    lookups: Lookups,
    known: Mutex<BTreeMap<Question, Known>>,
    /// Those of the last plan that was read, so that each answer is parsed once.
    read: Mutex<Arc<[Answered]>>,
}

#[derive(Default)]
struct Known {
    answer: Arc<Answer>,
    /// No record at or after these offsets has needed it.
    ends: HashMap<Key, i64>,
    /// Number of plans since the last one that needed it.
    age: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Answers {
    /// Continues with the answers in the positions of the newest plan.
    pub(super) fn new(lookups: Lookups, positions: &[PartitionPosition]) -> Result<Answers> {
        let known = |one: Answered| ((one.is_for_key, one.question), Known { answer: one.answer, ..Known::default() });
        let is_used = |one: &Answered| if one.is_for_key { &lookups.key } else { &lookups.value }.is_some();
        let known = decode(positions)?.into_iter().filter(is_used).map(known).collect();
        Ok(Answers { lookups, known: Mutex::new(known), read: Mutex::default() })
    }

    pub(super) fn are_needed(&self) -> bool {
        self.lookups.key.is_some() || self.lookups.value.is_some() || self.lookups.earlier.is_some()
    }

    /// Returns the positions for the next plan, which must not have taken its records yet.
    pub(super) fn for_plan(&self, queues: &Queues) -> Vec<PartitionPosition> {
        let mut known = lock(&self.known);
        for one in known.values_mut() {
            one.ends.retain(|key, end| queues.partitions.get(key).is_some_and(|queue| queue.next < *end));
            one.age = if one.ends.is_empty() { one.age + 1 } else { 0 };
        }
        let mut spare = Vec::from_iter(known.values().map(|one| (one.age, one.answer.bytes.len())));
        spare.sort_unstable();
        let mut bytes = 0;
        let too_old = spare.into_iter().filter(|(age, _)| *age > 0).find(|(_, more)| {
            bytes += more;
            bytes > SPARE_BYTES
        });
        let is_spare = |one: &Known| !one.answer.bytes.is_empty() && too_old.is_none_or(|(age, _)| one.age < age);
        known.retain(|_, one| one.age == 0 || is_spare(one));
        if known.is_empty() {
            return Vec::new();
        }
        let mut out = Writer::new();
        out.u8(VERSION);
        out.list(&Vec::from_iter(known.iter()), |out, ((is_for_key, question), one)| {
            out.u8((*is_for_key).into());
            out.bytes(question);
            out.bytes(&one.answer.bytes);
        });
        let position = |(number, part): (_, &[u8])| PartitionPosition {
            partition: format!("{}{number}", PartitionPosition::ANSWERS),
            position: part.into(),
        };
        out.into_bytes().chunks(POSITION_BYTES).enumerate().map(position).collect()
    }

    /// Returns the answers in the positions of a plan, sorted.
    pub(super) fn of_plan(&self, positions: &[PartitionPosition]) -> Result<Arc<[Answered]>> {
        let mut read = lock(&self.read);
        let parsed = |one: Answered| {
            let last = read.binary_search_by(|last| last.order().cmp(&one.order())).map(|at| &read[at]);
            last.ok().filter(|last| last.answer.bytes == one.answer.bytes).cloned().unwrap_or(one)
        };
        *read = decode(positions)?.into_iter().map(parsed).collect();
        Ok(read.clone())
    }

    /// Makes sure that the plans of these records will have their answers.
    fn learn(&self, key: &Key, messages: &Messages) -> Result<()> {
        let Lookups { key: of_keys, value: of_values, .. } = &self.lookups;
        for (is_for_key, lookup) in [(true, of_keys), (false, of_values)] {
            let Some((lookup, last)) = lookup.as_deref().zip(messages.last_offset()) else { continue };
            for asked in questions(lookup, is_for_key, messages) {
                let question = (is_for_key, [&asked, key.0.as_bytes()].concat());
                let known = lock(&self.known).get(&question).map(|known| known.answer.clone());
                let answer = known
                    .filter(|known| !known.bytes.is_empty())
                    .map_or_else(|| lookup.ask(&asked, &key.0, is_for_key), Ok)?;
                self.keep(question, answer, key, last);
            }
        }
        Ok(())
    }

    /// The same for the records that need earlier ones.
    fn recall(&self, key: &Key, messages: &Messages, scan: Scan<'_>, may_wait: bool) -> Result<()> {
        let Some(earlier) = &self.lookups.earlier else { return Ok(()) };
        let messages = Vec::from_iter(messages.iter());
        let records = messages
            .iter()
            .map(|one| RecordRef::new(&key.0, key.1, one.offset(), one.value()).with_key(one.key()).with_details(one));
        guard::call(Place::Task, || {
            let records = Vec::from_iter(records.filter(|record| earlier.is_needed(record)));
            for (record, answer) in records.iter().zip(earlier.recall(&records, scan, may_wait)?) {
                self.keep(
                    (false, [&question_of(record), key.0.as_bytes()].concat()),
                    Answer::of(answer),
                    key,
                    record.offset(),
                );
            }
            Ok(())
        })?
    }

    fn keep(&self, question: Question, answer: Arc<Answer>, key: &Key, last_offset: i64) {
        let mut known = lock(&self.known);
        let known = known.entry(question).or_default();
        known.answer = answer;
        known.ends.insert(key.clone(), last_offset + 1);
    }
}

fn questions(lookup: &dyn Lookup, is_for_key: bool, messages: &Messages) -> BTreeSet<Vec<u8>> {
    let mut questions = BTreeSet::new();
    for message in messages.iter() {
        let record = RecordRef::new("", 0, 0, message.value()).with_key(message.key()).with_details(&message);
        let question = lookup.question(&if is_for_key { record.key_as_value() } else { record });
        if let Some(new) = question.filter(|question| !questions.contains(*question)) {
            questions.insert(new.to_vec());
        }
    }
    questions
}

fn decode(positions: &[PartitionPosition]) -> Result<Vec<Answered>> {
    let parts = positions.iter().filter(|one| one.is_answer());
    let bytes = Vec::from_iter(parts.map(|one| &one.position[..])).concat();
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut reader = Reader::new("the answers in a plan of a Kafka source", &bytes);
    reader.version(VERSION)?;
    let answers = reader.list(|reader| {
        let (is_for_key, question) = (reader.u8()? != 0, reader.bytes()?.to_vec());
        Ok(Answered { is_for_key, question, answer: Answer::of(reader.bytes()?.to_vec()) })
    })?;
    reader.end().map(|()| answers)
}

impl Fetcher {
    /// Waits for the answers that fetched records need, as for a broker that is away. Returns false if the source is stopped first.
    pub(super) fn await_answers(&mut self, key: &Key, messages: &Messages) -> Result<bool> {
        // Event time and tables must not take the partition for caught up meanwhile.
        if let Some(queue) = self.task.shared.queues().partitions.get_mut(key) {
            queue.high = queue.high.max(messages.last_offset().map_or(0, |last| last + 1));
        }
        let began = Instant::now();
        let learn = |task: &super::fetcher::Task| {
            task.answers.learn(key, messages)?;
            task.answers.recall(key, messages, &|visit| task.scan(&key.0, visit), began.elapsed() < SIBLING_LIMIT)
        };
        while let Err(error) = learn(&self.task) {
            if error.kind() != ErrorKind::Retry {
                return Err(error);
            }
            self.report("answers", error.context(format!("source `{}` waits", self.task.name)));
            self.note_unconfirmed(|_| true);
            // The next discovery confirms their ends.
            self.next_discovery = Instant::now();
            std::thread::sleep(PAUSE);
            if !self.task.shared.goes_on() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::super::queues::queue_at;
    use super::*;
    use crate::position::Position;

    fn add(answers: &Answers, question: u8, bytes: &[u8], end: i64) {
        let known = Known { answer: Answer::of(bytes.into()), ends: [(("t".into(), 0), end)].into(), age: 0 };
        lock(&answers.known).insert((false, vec![question]), known);
    }

    #[test]
    fn a_plan_has_the_answers_of_waiting_records_and_a_few_others() {
        let (answers, mut queues) = (Answers::default(), Queues::default());
        let mut sizes_at = |next| {
            queues.partitions.insert(("t".into(), 0), queue_at(Position { next, ..Position::ABSENT }));
            let read = answers.of_plan(&answers.for_plan(&queues)).expect("decoded");
            Vec::from_iter(read.iter().map(|one| one.answer.bytes.len()))
        };
        add(&answers, 1, &[1; 200_000], 10);
        add(&answers, 2, &[], 20);
        add(&answers, 3, b"schema", 20);
        assert_eq!([9, 10, 20].map(&mut sizes_at), [vec![200_000, 0, 6], vec![0, 6], vec![6]]);
    }

    #[test]
    fn answers_keep_their_layout() {
        let answers = Answers::default();
        add(&answers, 7, b"ab", 0);
        let position = b"\x01\x01\0\0\0\0\x01\0\0\0\x07\x02\0\0\0ab".to_vec();
        let mut stored = [PartitionPosition { partition: "\0answers/0".into(), position }];
        assert_eq!(answers.for_plan(&Queues::default()), stored);
        stored[0].position[0] += 1;
        assert!(decode(&stored).is_err_and(|error| error.to_string().contains("newer Millpond")));
    }
}
