//! Converts records to UTF-8. The byte order mark of their file decides, or else the setting.

use std::borrow::Cow;
use std::str::FromStr;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use millpond_connector::error::{Error, Result};

/// Number of bytes of the first line that show the units of a file.
pub(super) const HEAD_BYTES: usize = 4;

/// Follows the reason why a record that is not UTF-8 is malformed.
pub(super) const ADVICE: &str = "If the file has another encoding, set `encoding`, for example to windows-1252";
const UNMARKED: &str = "the file looks like UTF-16 without a byte order mark. Set `encoding` to utf-16le or utf-16be";

/// The encoding of files that have no byte order mark.
///
/// Parse it from a name that browsers know, such as `utf-16le`, `windows-1252`, `latin-1`, `shift_jis` or `gbk`, or from `binary`.
///
/// ```
/// use millpond::source::Encoding;
/// assert_eq!("Latin-1".parse::<Encoding>()?, Encoding::WINDOWS_1252);
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding {
    /// `None` for binary records.
    text: Option<&'static encoding_rs::Encoding>,
    /// Only the stored habits of a source set this. UTF-16 then needs no mark, and a record that is valid UTF-8 stays as it is.
    pub(crate) is_guessed: bool,
}

impl Default for Encoding {
    fn default() -> Self {
        Encoding::UTF_8
    }
}

impl Encoding {
    /// The default.
    pub const UTF_8: Encoding = Encoding::of(Some(&encoding_rs::UTF_8_INIT));
    /// What Windows saves in Western Europe and America. It includes Latin-1.
    pub const WINDOWS_1252: Encoding = Encoding::of(Some(&encoding_rs::WINDOWS_1252_INIT));
    /// No text: the first bytes mean nothing special, and only `\n` or `\r\n` ends a line.
    pub const BINARY: Encoding = Encoding::of(None);

    const fn of(text: Option<&'static encoding_rs::Encoding>) -> Self {
        Encoding { text, is_guessed: false }
    }

    /// Returns the units of a file and the length of its byte order mark, or why the setting cannot be right. `head` is the start
    /// of its first line.
    pub(super) fn units(self, head: &[u8]) -> Result<(Units, usize), &'static str> {
        let Some(declared) = self.text else { return Ok((Units::Binary, 0)) };
        let (encoding, mark) = encoding_rs::Encoding::for_bom(head).unwrap_or((declared, 0));
        let units = match encoding {
            _ if encoding == UTF_16LE => Units::Utf16Le,
            _ if encoding == UTF_16BE => Units::Utf16Be,
            _ if mark > 0 => Units::Utf8,
            _ => match unmarked_utf_16(head) {
                None => Units::Bytes,
                Some(units) if self.is_guessed => units,
                Some(_) => return Err(UNMARKED),
            },
        };
        Ok((units, mark))
    }

    /// Converts a record to UTF-8. What should be UTF-8 already is not checked.
    #[inline]
    pub(super) fn convert(self, units: Units, bytes: &[u8]) -> Result<Cow<'_, [u8]>, String> {
        let stays = |declared: &'static encoding_rs::Encoding| {
            declared == UTF_8 || (self.is_guessed && declared.is_single_byte() && str::from_utf8(bytes).is_ok())
        };
        let encoding = match (units, self.text) {
            (Units::Utf16Le, _) => UTF_16LE,
            (Units::Utf16Be, _) => UTF_16BE,
            (Units::Bytes, Some(declared)) if !stays(declared) => declared,
            _ => return Ok(Cow::Borrowed(bytes)),
        };
        match encoding.decode_without_bom_handling_and_without_replacement(bytes) {
            Some(Cow::Borrowed(text)) => Ok(Cow::Borrowed(text.as_bytes())),
            Some(Cow::Owned(text)) => Ok(Cow::Owned(text.into_bytes())),
            None => Err(format!("not {}. {ADVICE}", encoding.name())),
        }
    }
}

/// Such text is also valid UTF-8, so it would be misread without an error.
fn unmarked_utf_16(head: &[u8]) -> Option<Units> {
    // The high bytes of Latin, Cyrillic, Hebrew and Arabic. 1 to 3 are the separators of Hive.
    let is_unit = |low: u8, high: u8| low >= b'\t' && matches!(high, 0 | 4..=6);
    match *head {
        [a, b, c, d, ..] if is_unit(a, b) && is_unit(c, d) => Some(Units::Utf16Le),
        [a, b, c, d, ..] if is_unit(b, a) && is_unit(d, c) => Some(Units::Utf16Be),
        [b' '..=0xff, 0] => Some(Units::Utf16Le),
        [0, b' '..=0xff, 0] => Some(Units::Utf16Be),
        _ => None,
    }
}

impl FromStr for Encoding {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        // Python spells some names with other marks than browsers do.
        let plain = name.to_lowercase().replace(['-', '_', ' '], "");
        let labels = match &*plain {
            "binary" => return Ok(Encoding::BINARY),
            "utf8sig" | "ascii" => return Ok(Encoding::UTF_8),
            _ => [name.replace('_', "-"), plain.replace("utf", "utf-").replace("windows", "windows-")],
        };
        let found = labels.iter().find_map(|label| encoding_rs::Encoding::for_label(label.as_bytes()));
        let found = found.filter(|found| found.is_ascii_compatible() || [UTF_16LE, UTF_16BE].contains(found));
        found.map(|found| Encoding::of(Some(found))).ok_or_else(|| {
            Error::configuration(format!(
                "the encoding `{name}` is not known. Use binary, or a name that browsers know, such as utf-8, utf-16le, \
                 windows-1252, shift_jis or gbk"
            ))
        })
    }
}

/// What the text of a file consists of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Units {
    /// Bytes in the encoding of the setting.
    #[default]
    Bytes = 0,
    /// UTF-8, whatever the setting.
    Utf8 = 1,
    Utf16Le = 2,
    Utf16Be = 3,
    Binary = 4,
}

impl Units {
    pub(super) const ALL: [Units; 5] = [Units::Bytes, Units::Utf8, Units::Utf16Le, Units::Utf16Be, Units::Binary];

    /// Returns the number of bytes per unit.
    pub(super) fn width(self) -> usize {
        if matches!(self, Units::Utf16Le | Units::Utf16Be) { 2 } else { 1 }
    }

    fn unit(self, pair: &[u8]) -> Option<u16> {
        let pair = pair.try_into().ok()?;
        Some(if self == Units::Utf16Le { u16::from_le_bytes(pair) } else { u16::from_be_bytes(pair) })
    }

    /// Returns one byte per unit, in which ASCII is itself. Half a unit counts only at the end of a complete file.
    pub(super) fn narrowed(self, bytes: &[u8], is_complete: bool) -> Cow<'_, [u8]> {
        if self.width() == 1 {
            return Cow::Borrowed(bytes);
        }
        let units = bytes.chunks(2).filter_map(|pair| self.unit(pair).or(is_complete.then_some(u16::MAX)));
        units.map(|unit| u8::try_from(unit).unwrap_or(u8::MAX)).collect()
    }
}
