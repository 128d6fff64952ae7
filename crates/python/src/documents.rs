//! Reads JSON for the parsers in `millpond._parse`.
//!
//! Most documents are parsed here, without the GIL. One whose digits a double could lose is only checked, and goes on as text.

use millpond::datum::Token;
use millpond::source::RecordRef;
use millpond::{BoxError, Datum};
use millpond_connector::rules::Rules;

use crate::graph::compose;

const DOCUMENT: Token<'_> = Token::Record("millpond.errors:_Document\0text");
const MALFORMED: Token<'_> = Token::Record("millpond.errors:_Malformed\0value\0reason");
/// Every integer with at most this many digits fits into 64 bits.
const SAFE_DIGITS: usize = 18;

/// With `AS_TEXT`, every document goes on as text: the type has a `Decimal`, or a class that parses itself.
pub(crate) fn read<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    let json = record.value().ok_or("the record has no value")?;
    let parsed = serde_json::from_slice(json);
    let has_long_number = || json.split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() > SAFE_DIGITS);
    if Rules::of_batch() == Rules::First || !(AS_TEXT || has_long_number()) {
        return Ok(parsed?);
    }
    // An integer beyond the range of doubles is valid too.
    parsed.or_else(|error| serde_json::from_slice(&with_short_numbers(json)).map_err(|_| error))?;
    Ok(compose(DOCUMENT, &[record.text()?.into()]))
}

/// The parser in Python raises an exception for a malformed record, so that `split_errors` covers it.
pub(crate) fn read_or_mark<const AS_TEXT: bool>(record: &RecordRef<'_>) -> Result<Datum, BoxError> {
    Ok(read::<AS_TEXT>(record).unwrap_or_else(|error| {
        let value = record.text().map_or_else(|_| record.value().map_or(Token::Null, Token::Bytes), Token::Text);
        compose(MALFORMED, &[value.into(), error.to_string().as_str().into()])
    }))
}

fn with_short_numbers(json: &[u8]) -> Vec<u8> {
    let runs = json.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit());
    runs.flat_map(|run| run.iter().take(SAFE_DIGITS)).copied().collect()
}
