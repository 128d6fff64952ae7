//! Avro container files, as far as manifests need them. Fields are known by Iceberg's ids, because their names vary.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde_json::Value;

use crate::table::schema::elements;

const MAGIC: &[u8] = b"Obj\x01";
/// Maximum size of the content of a file, after decompression.
const CONTENT_LIMIT_BYTES: usize = 64 << 20;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Datum {
    Null,
    Bool(bool),
    /// An int or a long.
    Number(i64),
    /// Bytes or a string.
    Bytes(Vec<u8>),
    Array(Vec<Datum>),
    Record(Record),
}

/// A missing field is null.
pub(super) type Record = BTreeMap<i64, Datum>;

fn kind(schema: &Value) -> Option<&str> {
    schema.as_str().or(schema["type"].as_str())
}

/// Returns a file; `None` if a record does not match the schema. Unions must be `["null", TYPE]`.
pub(super) fn write(schema: &Value, header: &[(&str, String)], records: &[Record], sync: u128) -> Option<Vec<u8>> {
    let mut file = MAGIC.to_vec();
    let own = [("avro.schema", schema.to_string()), ("avro.codec", "deflate".to_owned())];
    put_number((own.len() + header.len()) as i64, &mut file);
    for (key, value) in own.iter().chain(header) {
        put_bytes(key.as_bytes(), &mut file);
        put_bytes(value.as_bytes(), &mut file);
    }
    file.push(0);
    file.extend(sync.to_le_bytes());
    if !records.is_empty() {
        let (mut block, mut deflated) = (Vec::new(), DeflateEncoder::new(Vec::new(), Compression::fast()));
        records.iter().try_for_each(|record| put_record(schema, record, &mut block))?;
        deflated.write_all(&block).ok()?;
        put_number(records.len() as i64, &mut file);
        put_bytes(&deflated.finish().ok()?, &mut file);
        file.extend(sync.to_le_bytes());
    }
    Some(file)
}

fn put_number(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)) as u64;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_number(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn put_record(schema: &Value, record: &Record, out: &mut Vec<u8>) -> Option<()> {
    for field in elements(&schema["fields"]) {
        put(&field["type"], record.get(&field["field-id"].as_i64()?).unwrap_or(&Datum::Null), out)?;
    }
    Some(())
}

fn put(schema: &Value, datum: &Datum, out: &mut Vec<u8>) -> Option<()> {
    if schema.is_array() {
        let branch = *datum != Datum::Null;
        put_number(branch.into(), out);
        return put(&schema[usize::from(branch)], datum, out);
    }
    match (kind(schema)?, datum) {
        ("null", Datum::Null) => {}
        ("boolean", Datum::Bool(value)) => out.push(u8::from(*value)),
        ("int" | "long", Datum::Number(number)) => put_number(*number, out),
        ("bytes" | "string", Datum::Bytes(bytes)) => put_bytes(bytes, out),
        ("record", Datum::Record(record)) => put_record(schema, record, out)?,
        ("array", Datum::Array(items)) => {
            if !items.is_empty() {
                put_number(items.len() as i64, out);
                items.iter().try_for_each(|item| put(&schema["items"], item, out))?;
            }
            out.push(0);
        }
        _ => return None,
    }
    Some(())
}

/// Returns the records of a file; `None` if it is malformed, or has a type or a codec that is unknown here.
pub(super) fn read(file: &[u8]) -> Option<Vec<Record>> {
    let mut file = Input(file.strip_prefix(MAGIC)?);
    let header = BTreeMap::from_iter(file.blocks(|input| Some((input.bytes()?, input.bytes()?)))?);
    let schema: Value = serde_json::from_slice(header.get(&b"avro.schema"[..])?).ok()?;
    let codec = header.get(&b"avro.codec"[..]).copied().unwrap_or(b"null");
    let (sync, mut records, mut room) = (file.take(16)?, Vec::new(), CONTENT_LIMIT_BYTES);
    while !file.0.is_empty() {
        let (count, block) = (file.number()?, decompress(codec, file.bytes()?, room)?);
        room = room.checked_sub(block.len())?;
        let mut block = Input(&block);
        block.repeat(count.try_into().ok()?, &mut records, &|input| input.record(&schema))?;
        if !block.0.is_empty() || file.take(16)? != sync {
            return None;
        }
    }
    Some(records)
}

fn decompress(codec: &[u8], block: &[u8], limit_bytes: usize) -> Option<Vec<u8>> {
    match codec {
        b"null" => Some(block.to_vec()),
        b"deflate" => {
            let mut content = Vec::new();
            DeflateDecoder::new(block).take(limit_bytes as u64 + 1).read_to_end(&mut content).ok()?;
            Some(content)
        }
        b"snappy" => {
            let (block, _checksum) = block.split_last_chunk::<4>()?;
            snap::raw::decompress_len(block).ok().filter(|bytes| *bytes <= limit_bytes)?;
            snap::raw::Decoder::new().decompress_vec(block).ok()
        }
        _ => None,
    }
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn number(&mut self) -> Option<i64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some((value >> 1) as i64 ^ -((value & 1) as i64));
            }
        }
        None
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let count = self.number()?.try_into().ok()?;
        self.take(count)
    }

    /// Each item must take a byte, so that a damaged count cannot exhaust the memory.
    fn repeat<T>(&mut self, count: u64, items: &mut Vec<T>, item: &dyn Fn(&mut Self) -> Option<T>) -> Option<()> {
        for _ in 0..count {
            let before = self.0.len();
            items.push(item(self).filter(|_| self.0.len() < before)?);
        }
        Some(())
    }

    /// Reads the items of an array or a map.
    fn blocks<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        loop {
            let count = self.number()?;
            if count == 0 {
                return Some(items);
            }
            if count < 0 {
                self.number()?; // the size of the block
            }
            self.repeat(count.unsigned_abs(), &mut items, &item)?;
        }
    }

    fn record(&mut self, schema: &Value) -> Option<Record> {
        let fields = elements(&schema["fields"]).iter();
        fields.map(|field| Some((field["field-id"].as_i64()?, self.datum(&field["type"])?))).collect()
    }

    fn datum(&mut self, schema: &Value) -> Option<Datum> {
        if schema.is_array() {
            let branch = usize::try_from(self.number()?).ok()?;
            return self.datum(&schema[branch]);
        }
        Some(match kind(schema)? {
            "null" => Datum::Null,
            "boolean" => Datum::Bool(self.take(1)? != [0]),
            "int" | "long" => Datum::Number(self.number()?),
            "bytes" | "string" => Datum::Bytes(self.bytes()?.to_vec()),
            "array" => Datum::Array(self.blocks(|input| input.datum(&schema["items"]))?),
            "record" => Datum::Record(self.record(schema)?),
            _ => return None,
        })
    }
}
