//! Reads the part of Universal Binary JSON that XGBoost writes.

use serde_json::Value;

/// Maximum number of levels.
const DEPTH_LIMIT: usize = 32;

/// Every value takes at least one byte, so the size of the file limits that of the result.
pub(super) fn parse(file: &[u8]) -> Option<Value> {
    let mut reader = Reader(file);
    reader.value(None, 0).filter(|_| reader.0.is_empty())
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }

    fn skips(&mut self, mark: u8) -> bool {
        self.0.strip_prefix(&[mark]).inspect(|rest| self.0 = rest).is_some()
    }

    fn integer(&mut self, mark: u8) -> Option<i64> {
        Some(match mark {
            b'i' => i8::from_be_bytes(self.bytes()?).into(),
            b'U' | b'C' => u8::from_be_bytes(self.bytes()?).into(),
            b'I' => i16::from_be_bytes(self.bytes()?).into(),
            b'l' => i32::from_be_bytes(self.bytes()?).into(),
            b'L' => i64::from_be_bytes(self.bytes()?),
            _ => return None,
        })
    }

    fn length(&mut self) -> Option<usize> {
        let [mark] = self.bytes()?;
        self.integer(mark)?.try_into().ok()
    }

    fn text(&mut self) -> Option<String> {
        let length = self.length()?;
        Some(String::from_utf8_lossy(self.0.split_off(..length)?).into())
    }

    /// `common` is the mark of all elements of a typed array.
    fn value(&mut self, common: Option<u8>, depth: usize) -> Option<Value> {
        // JSON has no infinity, and this becomes one as an `f32`.
        let float = |number: f64| Value::from(number.clamp(-1e39, 1e39));
        Some(match common.or_else(|| self.0.split_off_first().copied()).filter(|_| depth < DEPTH_LIMIT)? {
            b'Z' if common.is_none() => Value::Null,
            mark @ (b'T' | b'F') if common.is_none() => (mark == b'T').into(),
            b'd' => float(f32::from_be_bytes(self.bytes()?).into()),
            b'D' => float(f64::from_be_bytes(self.bytes()?)),
            b'S' => self.text()?.into(),
            b'[' => {
                let common = if self.skips(b'$') { Some(*self.0.split_off_first()?) } else { None };
                let (count, mut parts) = (if self.skips(b'#') { Some(self.length()?) } else { None }, Vec::new());
                while count.map_or_else(|| !self.skips(b']'), |count| parts.len() < count) {
                    parts.push(self.value(common, depth + 1)?);
                }
                parts.into()
            }
            b'{' => {
                let mut fields = serde_json::Map::new();
                while !self.skips(b'}') {
                    fields.insert(self.text()?, self.value(None, depth + 1)?);
                }
                fields.into()
            }
            mark => self.integer(mark)?.into(),
        })
    }
}
