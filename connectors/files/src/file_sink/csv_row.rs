//! Writes a row of CSV whose texts stay texts in a spreadsheet.

use super::CsvOptions;

/// Appends a row with its line end.
pub(super) fn write_row(cells: &[&[u8]], options: &CsvOptions, out: &mut Vec<u8>) {
    let would_be_skipped = cells.iter().all(|cell| cell.iter().all(|byte| b" \t".contains(byte)));
    for (column, cell) in cells.iter().enumerate() {
        out.extend((column > 0).then_some(options.separator));
        write_cell(cell, column == 0 && would_be_skipped, options, out);
    }
    out.push(b'\n');
}

/// Appends a row of an export, in which an empty text has quotes and a missing value has none.
///
/// ```
/// let mut row = Vec::new();
/// millpond_files::export_csv_row(&[Some("=1+1".into()), None, Some(String::new())], false, &mut row);
/// assert_eq!(row, b"'=1+1,,\"\"\n");
/// ```
pub fn export_csv_row(cells: &[Option<String>], is_exact: bool, out: &mut Vec<u8>) {
    let options = CsvOptions { is_exact, ..CsvOptions::default() };
    for (column, cell) in cells.iter().enumerate() {
        out.extend((column > 0).then_some(options.separator));
        let needs_quotes = cell.as_ref().map_or(cells.len() == 1, String::is_empty);
        write_cell(cell.as_deref().unwrap_or_default().as_bytes(), needs_quotes, &options, out);
    }
    out.push(b'\n');
}

#[inline]
fn write_cell(
    cell: &[u8],
    needs_quotes: bool,
    &CsvOptions { separator, is_exact, .. }: &CsvOptions,
    out: &mut Vec<u8>,
) {
    let is_plain = !cell.iter().any(|byte| *byte == separator || *byte == b'"' || may_separate(*byte));
    let inner = if is_exact || is_plain { Vec::new() } else { inner_formulas(cell, separator) };
    let is_special = |byte: &u8| *byte == separator || b"\"\r\n".contains(byte);
    let quote = (!is_plain && cell.iter().any(is_special) || !inner.is_empty() || needs_quotes).then_some(b'"');
    out.extend(quote);
    out.extend((!is_exact && is_formula(cell)).then_some(b'\''));
    if quote.is_none() {
        return out.extend_from_slice(cell);
    }
    for (at, byte) in cell.iter().enumerate() {
        out.extend(inner.binary_search(&at).is_ok().then_some(b'\''));
        out.extend(quote.filter(|quote| quote == byte));
        out.push(*byte);
    }
    out.extend(quote);
}

fn may_separate(byte: u8) -> bool {
    matches!(byte, b',' | b';' | b'|' | b'\t' | b'\r' | b'\n')
}

/// Returns where formulas begin for a spreadsheet that splits at another separator. It does not obey the quotes of such a file.
fn inner_formulas(cell: &[u8], own: u8) -> Vec<usize> {
    let (mut found, mut start) = (Vec::new(), 0);
    for part in cell.split(|byte| *byte != own && may_separate(*byte)) {
        let blank = part.iter().take_while(|byte| b" \"".contains(byte)).count();
        // Such as the rest of a list of numbers.
        let is_number = |rest: &[u8]| rest.iter().all(|byte| byte.is_ascii_digit() || b".,]} ".contains(byte));
        if start > 0 && is_formula(&part[blank..]) && !part[blank..].strip_prefix(b"-").is_some_and(is_number) {
            found.push(start + blank);
        }
        start += part.len() + 1;
    }
    found
}

/// Returns whether a spreadsheet may evaluate a cell. The text decides what a number is, because decimals are serialized as texts.
fn is_formula(cell: &[u8]) -> bool {
    match cell.trim_ascii_start().first() {
        Some(b'=' | b'@') => true,
        // A phone number calls no function.
        Some(b'+') => !cell.trim_ascii_start()[1..].iter().all(|byte| byte.is_ascii_digit() || *byte == b' '),
        Some(b'-') => !str::from_utf8(cell).is_ok_and(|text| text.parse::<f64>().is_ok()),
        _ => matches!(cell.first(), Some(b'\t' | b'\r')),
    }
}
