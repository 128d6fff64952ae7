//! The stored form of [`Records`], in which output waits in the log (crates/engine/FORMAT.md, "Results").

use super::{RecordView, Records};
use crate::bytes::{Reader, Writer};
use crate::error::Result;

/// The parts that a record has, in the order in which they follow.
const KEY: u8 = 1;
const VALUE: u8 = 2;
const NOTE: u8 = 4;
const HEADERS: u8 = 8;
const TOPIC: u8 = 16;
const PARTITION: u8 = 32;
const TIMESTAMP: u8 = 64;

fn write(out: &mut Writer, record: RecordView<'_>) {
    let (note, headers) = (Some(record.note()).filter(|note| !note.is_empty()), Vec::from_iter(record.headers()));
    let parts = [
        (KEY, record.key().is_some()),
        (VALUE, record.value().is_some()),
        (NOTE, note.is_some()),
        (HEADERS, !headers.is_empty()),
        (TOPIC, record.topic().is_some()),
        (PARTITION, record.partition().is_some()),
        (TIMESTAMP, record.timestamp_ms().is_some()),
    ];
    out.u8(parts.into_iter().filter(|(_, has)| *has).map(|(part, _)| part).sum());
    [record.key(), record.value(), note].into_iter().flatten().for_each(|bytes| out.bytes(bytes));
    if !headers.is_empty() {
        out.list(&headers, |out, (name, value)| {
            out.text(name);
            out.list(value.as_slice(), |out, value| out.bytes(value));
        });
    }
    record.topic().into_iter().for_each(|topic| out.text(topic));
    record.partition().into_iter().for_each(|partition| out.u32(partition));
    record.timestamp_ms().into_iter().for_each(|time_ms| out.u64(time_ms));
}

fn read(bytes: &mut Reader<'_>, records: &mut Records) -> Result<()> {
    let parts = bytes.u8()?;
    let has = |part: u8| parts & part != 0;
    let mut part = |part| has(part).then(|| bytes.bytes()).transpose();
    let (key, value, note) = (part(KEY)?, part(VALUE)?, part(NOTE)?);
    note.into_iter().for_each(|note| records.note_next(&[note]));
    let mut record = records.record();
    if let Some(key) = key {
        record = record.key(key);
    }
    if let Some(value) = value {
        record = record.value(value);
    }
    if has(HEADERS) {
        record = record.headers(bytes.list(|bytes| Ok((bytes.str()?, bytes.optional(Reader::bytes)?)))?);
    }
    if has(TOPIC) {
        record = record.topic(bytes.str()?);
    }
    if has(PARTITION) {
        record = record.partition(bytes.u32()?);
    }
    if has(TIMESTAMP) {
        record = record.timestamp_ms(bytes.u64()?);
    }
    record.end();
    Ok(())
}

impl Records {
    /// Returns all that a sink can see of the records, as bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::new();
        out.u64(self.len() as u64);
        self.iter().for_each(|record| write(&mut out, record));
        out.list(&self.values, |out, value| out.text(&value.to_string()));
        out.into_bytes()
    }

    /// Reads the result of [`encode`](Self::encode).
    ///
    /// # Errors
    /// The bytes are damaged.
    pub fn decode(bytes: &[u8]) -> Result<Records> {
        let (mut bytes, mut records) = (Reader::new("logged output", bytes), Records::new());
        (0..bytes.u64()?).try_for_each(|_| read(&mut bytes, &mut records))?;
        let value =
            |bytes: &mut Reader<'_>| serde_json::from_str(bytes.str()?).map_err(|_| bytes.broken("it is no JSON"));
        records.values = bytes.list(value)?;
        bytes.end().map(|()| records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_record_comes_back_and_a_cut_is_noticed() {
        let mut records = Records::new();
        records.push(None, None);
        records.push_noted(Some(b""), b"row", &[b"no", b"te"]);
        records.record().key("k").header("a", "1").null_header("b").topic("t").partition(3).timestamp_ms(7_u64).end();
        records.values.push(serde_json::json!({"cents": 5}));
        let parts = |records: &Records| {
            let shown = |record: RecordView<'_>| {
                let route = (record.topic(), record.partition(), record.timestamp_ms());
                format!("{:?}", (record.key(), record.value(), record.note(), Vec::from_iter(record.headers()), route))
            };
            (Vec::from_iter(records.iter().map(shown)), records.values.clone())
        };
        let bytes = records.encode();
        assert_eq!(parts(&Records::decode(&bytes).unwrap()), parts(&records));
        assert!((0..bytes.len()).all(|length| Records::decode(&bytes[..length]).is_err()));
    }
}
