//! How encoded records become the content of a file or an object.

use std::sync::Arc;

use super::csv_table::{CsvOptions, CsvTable};
use millpond_connector::error::Result;
use millpond_connector::sink::{RecordView, Records};

/// How records are written to files.
#[derive(Debug)]
pub enum FileFormat {
    /// A line per record: key, tab, value. Separators in them are escaped. Backslashes stay, so that no other key changes.
    Text,
    /// The same, with escaped backslashes.
    EscapedText,
    /// The same, with nothing escaped.
    ExactText,
    /// A line per record, without its key.
    Json,
    /// A header, and a row per record.
    Csv(Box<CsvTable>),
    /// Each value after its length, a `u32` in little endian. Every file begins with this one.
    Framed(Arc<[u8]>),
}

impl FileFormat {
    /// Returns the format of CSV files.
    pub fn csv(options: CsvOptions) -> Self {
        FileFormat::Csv(Box::new(CsvTable::new(options)))
    }

    pub(super) fn extension(&self) -> &'static str {
        if matches!(self, FileFormat::Csv(_)) { ".csv" } else { "" }
    }

    /// Looks at records before they are appended to a file. Returns whether they must begin a new file.
    pub fn admit(&mut self, records: &Records) -> Result<bool> {
        if let FileFormat::Csv(table) = self { table.admit(records) } else { Ok(false) }
    }

    /// Appends an admitted record to the content of a file. `is_first` says that the file is empty so far.
    #[inline]
    pub fn append(&mut self, record: RecordView<'_>, is_first: bool, out: &mut Vec<u8>) -> Result<()> {
        let value = record.value().unwrap_or_default();
        match self {
            FileFormat::Text if has_separator(record) => {
                let special: &[u8] = if record.key().is_some() { b"\n\r\t" } else { b"\n\r" };
                line(record.key(), value, out, escaping(special))
            }
            FileFormat::Text | FileFormat::ExactText => line(record.key(), value, out, Vec::extend_from_slice),
            FileFormat::EscapedText => line(record.key(), value, out, escaping(b"\n\r\t\\")),
            FileFormat::Json => line(None, value, out, Vec::extend_from_slice),
            FileFormat::Csv(table) => table.append(record, is_first, out)?,
            FileFormat::Framed(first) => {
                for value in is_first.then_some(&**first).into_iter().chain([value]) {
                    // Values are shorter than 4 GiB.
                    out.extend_from_slice(&(value.len() as u32).to_le_bytes());
                    out.extend_from_slice(value);
                }
            }
        }
        Ok(())
    }
}

#[inline]
fn line(key: Option<&[u8]>, value: &[u8], out: &mut Vec<u8>, append: impl Fn(&mut Vec<u8>, &[u8])) {
    if let Some(key) = key {
        append(out, key);
        out.push(b'\t');
    }
    append(out, value);
    out.push(b'\n');
}

/// A tab separates only in a pair.
fn has_separator(record: RecordView<'_>) -> bool {
    let value = record.value().unwrap_or_default();
    match record.key() {
        Some(key) => [key, value].iter().any(|text| memchr::memchr3(b'\n', b'\r', b'\t', text).is_some()),
        None => memchr::memchr2(b'\n', b'\r', value).is_some(),
    }
}

fn escaping(special: &[u8]) -> impl Fn(&mut Vec<u8>, &[u8]) {
    move |out, text| {
        out.extend(
            text.iter().flat_map(|byte| {
                escaped(byte).filter(|_| special.contains(byte)).unwrap_or(std::slice::from_ref(byte))
            }),
        )
    }
}

fn escaped(byte: &u8) -> Option<&'static [u8]> {
    match byte {
        b'\\' => Some(br"\\"),
        b'\n' => Some(br"\n"),
        b'\r' => Some(br"\r"),
        b'\t' => Some(br"\t"),
        _ => None,
    }
}
