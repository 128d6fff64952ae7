//! Recognizes the encoding of a file by its first bytes, and converts records to UTF-8.

use std::borrow::Cow;
use std::str::FromStr;

use millpond_connector::error::{Error, Result};

/// Maximum number of bytes of the first line that show what a file is.
pub(super) const HEAD_BYTES: usize = 512;

/// Follows the reason why a record that is not UTF-8 is malformed.
pub(super) const ADVICE: &str = "If the file has another encoding, set `encoding`, for example to windows-1252";

/// The characters of the bytes 0x80 to 0x9f in Windows-1252. All others are those of Latin-1.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// The encoding of files that have no byte order mark.
///
/// Parse it from a name: `utf-8`, `utf-16le`, `utf-16be`, `windows-1252`, `latin-1` or `binary`. The feature `encodings`
/// adds the others that browsers know, such as `windows-1251`, `shift_jis` and `gbk`.
///
/// ```
/// use millpond::source::Encoding;
/// assert_eq!("Latin-1".parse::<Encoding>()?, Encoding::WINDOWS_1252);
/// # Ok::<(), millpond::Error>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(Kind);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Utf8,
    Windows1252,
    Units(Units),
    #[cfg(feature = "encodings")]
    Other(&'static encoding_rs::Encoding),
}

impl Encoding {
    /// The default.
    pub const UTF_8: Encoding = Encoding(Kind::Utf8);
    /// What Windows saves in Western Europe and America. It includes Latin-1. A record that is valid UTF-8 stays as it is.
    pub const WINDOWS_1252: Encoding = Encoding(Kind::Windows1252);
    /// No text: the first bytes mean nothing special, and only `\n` or `\r\n` ends a line.
    pub const BINARY: Encoding = Encoding(Kind::Units(Units::Binary));

    /// Returns the units of a file and the length of its byte order mark, or why it is no text. `head` is the start of
    /// its first line.
    pub(super) fn recognize(self, head: &[u8]) -> Result<(Units, usize), &'static str> {
        // The high bytes of Latin, Cyrillic, Hebrew and Arabic. 1 to 3 are the separators of Hive.
        let is_unit = |low: u8, high: u8| low >= b'\t' && matches!(high, 0 | 4..=6);
        Ok(match (head, self.0) {
            (_, Kind::Units(Units::Binary)) => (Units::Binary, 0),
            ([0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..], _) => return Err("the file is UTF-32. Save it as UTF-8"),
            ([0xef, 0xbb, 0xbf, ..], _) => (Units::Utf8, 3),
            ([0xff, 0xfe, ..], _) => (Units::Utf16Le, 2),
            ([0xfe, 0xff, ..], _) => (Units::Utf16Be, 2),
            ([0xd0, 0xcf, 0x11, 0xe0, ..], _) => {
                return Err("the file is a document of Microsoft Office. Save it as CSV");
            }
            ([b'P', b'A', b'R', b'1', 0x15, ..], _) => return Err("the file is Parquet. Export it as CSV or JSON"),
            ([0x1f, 0x8b, 8, ..], _) => return Err("the file is compressed twice. Decompress it first"),
            _ if matches!(head.get(256..263), Some(b"\0ustar\0" | b"\0ustar ")) => {
                return Err("the file is a tar archive. Unpack it first");
            }
            (_, Kind::Units(units)) => (units, 0),
            (&[a, b, c, d, ..], _) if is_unit(a, b) && is_unit(c, d) => (Units::Utf16Le, 0),
            (&[a, b, c, d, ..], _) if is_unit(b, a) && is_unit(d, c) => (Units::Utf16Be, 0),
            ([b' '..=0xff, 0], _) => (Units::Utf16Le, 0),
            ([0, b' '..=0xff, 0], _) => (Units::Utf16Be, 0),
            _ => (Units::Bytes, 0),
        })
    }

    /// Converts a record to UTF-8. What should be UTF-8 already is not checked.
    #[inline]
    pub(super) fn convert(self, units: Units, bytes: &[u8]) -> Result<Cow<'_, [u8]>, String> {
        let text: String = match (units, self.0) {
            (Units::Utf16Le | Units::Utf16Be, _) => {
                // Half a unit becomes an unpaired surrogate.
                let characters = char::decode_utf16(bytes.chunks(2).map(|pair| units.unit(pair).unwrap_or(0xd800)));
                characters.collect::<Result<_, _>>().map_err(|_| "not UTF-16, unlike the start of the file")?
            }
            (Units::Bytes, Kind::Windows1252) if str::from_utf8(bytes).is_err() => {
                let special = |byte: u8| WINDOWS_1252.chars().nth(byte.checked_sub(0x80)?.into());
                bytes.iter().map(|byte| special(*byte).unwrap_or(char::from(*byte))).collect()
            }
            // Short texts in an encoding with several bytes per character are often valid UTF-8 by chance.
            #[cfg(feature = "encodings")]
            (Units::Bytes, Kind::Other(other)) if !other.is_single_byte() || str::from_utf8(bytes).is_err() => {
                let text = other.decode_without_bom_handling_and_without_replacement(bytes);
                text.ok_or_else(|| format!("not {}. {ADVICE}", other.name()))?.into_owned()
            }
            _ => return Ok(Cow::Borrowed(bytes)),
        };
        Ok(Cow::Owned(text.into_bytes()))
    }
}

impl FromStr for Encoding {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        Ok(Encoding(match &*name.to_lowercase().replace(['-', '_', ' '], "") {
            "utf8" | "utf8sig" | "ascii" => Kind::Utf8,
            "utf16" | "utf16le" => Kind::Units(Units::Utf16Le),
            "utf16be" => Kind::Units(Units::Utf16Be),
            "windows1252" | "cp1252" | "latin1" | "iso88591" => Kind::Windows1252,
            "binary" => Kind::Units(Units::Binary),
            _ => other(name).map_err(|more| {
                let known = "utf-8, utf-16le, utf-16be, windows-1252 or binary";
                Error::configuration(format!("the encoding `{name}` is not known. Use {known}, or {more}"))
            })?,
        }))
    }
}

#[cfg(feature = "encodings")]
fn other(name: &str) -> Result<Kind, &'static str> {
    let found = encoding_rs::Encoding::for_label(name.replace('_', "-").as_bytes());
    let found = found.filter(|found| found.is_ascii_compatible());
    found.map(Kind::Other).ok_or("a name that browsers know, such as windows-1251, shift_jis, euc-kr or gbk")
}

#[cfg(not(feature = "encodings"))]
fn other(_: &str) -> Result<Kind, &'static str> {
    Err("build Millpond with the feature `encodings`")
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
