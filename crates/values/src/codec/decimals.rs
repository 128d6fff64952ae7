//! One spelling for equal decimal numbers, for keys.

use crate::datum::{self, Datum, Token};

/// The name of the record in which a datum has the text of a decimal.
pub(super) const IN_DATUM: &str = "decimal";

/// A number with more zeros than this keeps an exponent.
const MOST_ZEROS: i64 = 100;

/// Returns a number without needless zeros, such as `10` for `10.0` and `1E+1`; `None` if the text is no number.
pub(super) fn shortest(text: &str) -> Option<String> {
    let (sign, text) = text.strip_prefix('-').map_or(("", text), |rest| ("-", rest));
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let all = [whole, fraction].concat();
    if all.is_empty() || !all.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let exponent =
        i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - all.trim_end_matches('0').len() as i64;
    let digits = all.trim_matches('0');
    let point = digits.len() as i64 + exponent;
    Some(match exponent {
        _ if digits.is_empty() => "0".into(),
        0..=MOST_ZEROS => [sign, digits, &"0".repeat(exponent as usize)].concat(),
        ..0 if point > 0 => [sign, &digits[..point as usize], ".", &digits[point as usize..]].concat(),
        ..0 if point >= -MOST_ZEROS => [sign, "0.", &"0".repeat(-point as usize), digits].concat(),
        _ => format!("{sign}{digits}E{exponent:+}"),
    })
}

/// Returns a datum with the shortest form of each decimal in it.
pub(super) fn shortest_in(datum: &Datum) -> Datum {
    let (mut reader, mut writer, mut before) = (datum.reader(), datum::Writer::default(), Token::Null);
    while let Ok(token) = reader.token() {
        match (std::mem::replace(&mut before, token), token) {
            (Token::Record(IN_DATUM), Token::Text(text)) => {
                writer.token(Token::Text(shortest(text).as_deref().unwrap_or(text)))
            }
            _ => writer.token(token),
        }
    }
    writer.finish()
}

#[cfg(test)]
mod tests {
    #[test]
    fn equal_numbers_have_one_spelling() {
        let spellings = [
            ["10", "10.00", "1E+1"],
            ["0", "-0.0", "0e7"],
            ["-0.05", "-0.0500", "-5E-2"],
            ["100.1", "100.10", "1.001e2"],
            ["1E+500", "10E+499", "1.0e500"],
        ];
        for equal in spellings {
            assert_eq!(equal.map(|text| super::shortest(text).unwrap()), [equal[0]; 3]);
        }
        assert_eq!(["", "-", "NaN", "1e"].map(super::shortest), [None, None, None, None]);
    }
}
