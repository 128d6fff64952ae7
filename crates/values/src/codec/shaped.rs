//! Records that carry their shape, for topics that several versions of a program write and read.

use std::cell::RefCell;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Codec, Conversion, Document, Shape, Structure};
use crate::error::{Error, ErrorKind, Result};

/// Precedes such a record. The last byte is the version of the layout.
const MARK: &[u8; 8] = b"\xFF\xC1mshap\x01";

/// A record with a longer text has the text's hash instead, and the names of its own fields.
const LONGEST_TEXT: usize = 512;

/// An encoded record with the texts of the shapes that it was written with.
///
/// ```
/// use millpond_connector::codec::{Codec, Shape, Shaped};
///
/// let mut bytes = Vec::new();
/// Shaped::write(Some(Shape::of::<String>()), Shape::of::<u64>(), &[10], &mut bytes)?;
/// let record = Shaped::open(&bytes)?;
/// record.check_key(Shape::of::<String>())?;
/// assert_eq!(record.read(&Codec::<u64>::new())?, 10);
/// assert!(record.is_of(Shape::of::<u64>()));
/// // These bytes would be the `i64` 5.
/// assert!(record.conversion(Shape::of::<i64>()).is_err());
/// assert!(Shaped::new("u64", &[10]).read(&Codec::<i64>::new()).is_err());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Shaped<'a> {
    key_shape: &'a str,
    /// The text of the value's shape. It is empty if none is recorded.
    pub shape: &'a str,
    /// The value, in either codec.
    pub value: &'a [u8],
}

impl<'a> Shaped<'a> {
    /// Combines a value with a text that is recorded elsewhere.
    pub fn new(shape: &'a str, value: &'a [u8]) -> Self {
        Shaped { key_shape: "", shape, value }
    }

    /// Appends an encoded value with its shape, and with that of its key if it has one.
    ///
    /// # Errors
    /// Like [`encode`](super::encode).
    pub fn write(key_shape: Option<&Shape>, shape: &Shape, value: &[u8], out: &mut Vec<u8>) -> Result<()> {
        out.extend_from_slice(MARK);
        super::encode(key_shape.map_or("", Shape::text), out)?;
        let is_long = shape.text().len() > LONGEST_TEXT;
        // Only a plain type is sure to read by name what it wrote by position.
        let needs_names = is_long && shape.is_plain && !super::is_named(value);
        let named =
            needs_names.then(|| Document::read(value, shape.structure()).ok()).flatten().map(|read| read.encode());
        let value = named.as_deref().unwrap_or(value);
        super::encode(if is_long && super::is_named(value) { shape.hash.as_str() } else { shape.text() }, out)?;
        out.extend_from_slice(value);
        Ok(())
    }

    /// Takes a record apart. Bytes without the mark are a value without a recorded shape.
    ///
    /// # Errors
    /// The record is cut off, or has a newer layout.
    #[inline]
    pub fn open(bytes: &'a [u8]) -> Result<Self> {
        let mut value = match bytes.strip_prefix(&MARK[..7]) {
            Some([1, rest @ ..]) => rest,
            Some([version, _, ..]) => return Err(Error::newer_format("a record", format_args!("version {version}"))),
            _ => return Ok(Shaped::new("", bytes)),
        };
        let texts = super::take(&mut value);
        let (key_shape, shape) =
            texts.ok_or_else(|| Error::new(ErrorKind::Program, "a record ends inside its shape"))?;
        Ok(Shaped { key_shape, shape, value })
    }

    /// Makes sure that the bytes of the record's key mean the same in this program.
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration), with both types.
    #[inline]
    pub fn check_key(&self, wanted: &Shape) -> Result<()> {
        if self.key_shape.is_empty() || Shaped::keeps_keys(self.key_shape, wanted) {
            return Ok(());
        }
        Err(changed("key", self.key_shape, wanted))
    }

    /// Returns whether keys of a recorded shape have the same bytes with the wanted one.
    pub fn keeps_keys(recorded: &str, wanted: &Shape) -> bool {
        recorded == wanted.text() || compare(recorded, wanted).keeps_keys
    }

    /// Returns whether the record was written with this shape, apart from the names of its types.
    pub fn is_of(&self, shape: &Shape) -> bool {
        let fits = |old: &Structure, new: &Structure| Conversion::under_any_name(old, new).is_some();
        let is_alike = |recorded| fits(&recorded, shape.structure()) && fits(shape.structure(), &recorded);
        self.shape == shape.hash || Structure::parse_partly(self.shape).is_some_and(is_alike)
    }

    /// Returns how the record becomes a value of another shape, or `None` if it needs no conversion. The record can also be the
    /// newer one, as during a deployment. It is then read if it makes no use of what is new.
    ///
    /// # Errors
    /// [`Configuration`](ErrorKind::Configuration), with both types, if a field has another type or name.
    #[inline]
    pub fn conversion(&self, wanted: &Shape) -> Result<Option<Conversion>> {
        if ["", wanted.text()].contains(&self.shape) { Ok(None) } else { self.other_conversion(wanted) }
    }

    fn other_conversion(&self, wanted: &Shape) -> Result<Option<Conversion>> {
        if self.shape.starts_with('#') {
            return Ok((self.shape != wanted.hash).then(Conversion::default));
        }
        compare(self.shape, wanted).conversion.map(Some).ok_or_else(|| changed("record", self.shape, wanted))
    }

    /// Decodes the value, and converts it if it has another shape.
    ///
    /// # Errors
    /// Like [`conversion`](Self::conversion) and [`Codec::decode`].
    #[inline]
    pub fn read<T: Serialize + DeserializeOwned>(&self, codec: &Codec<T>) -> Result<T> {
        let Some(conversion) = self.conversion(codec.shape())? else { return codec.decode(self.value) };
        conversion
            .read(codec, self.value)
            .map_err(|error| changed("record", self.shape, codec.shape()).with_source(error))
    }
}

/// How a recorded shape relates to one of this program.
#[derive(Clone, Default)]
struct Compared {
    conversion: Option<Conversion>,
    keeps_keys: bool,
}

/// Number of comparisons that a thread remembers, so that it need not parse the shape of each record.
const REMEMBERED: usize = 8;

fn compare(recorded: &str, wanted: &Shape) -> Compared {
    thread_local! {
        /// Shapes are never freed, so an address identifies one.
        static RECENT: RefCell<Vec<(*const Shape, String, Compared)>> = const { RefCell::new(Vec::new()) };
    }
    RECENT.with_borrow_mut(|recent| {
        if let Some((.., known)) = recent.iter().find(|(to, from, _)| std::ptr::eq(*to, wanted) && from == recorded) {
            return known.clone();
        }
        let compared = Structure::parse_partly(recorded).map_or_else(Compared::default, |old| {
            let new = wanted.structure();
            let from_newer =
                || Conversion::under_any_name(new, &old).map(|_| Conversion { through: Some(old.clone().into()) });
            Compared {
                conversion: Conversion::under_any_name(&old, new).or_else(from_newer),
                keeps_keys: Conversion::new(&old, new).is_some_and(|found| found.keeps_bytes()),
            }
        });
        recent.truncate(REMEMBERED - 1);
        recent.insert(0, (wanted, recorded.to_owned(), compared.clone()));
        compared
    })
}

#[cold]
fn changed(what: &str, recorded: &str, wanted: &Shape) -> Error {
    Error::configuration(format!("a {what} was written as {recorded}, the code now wants {}", wanted.text()))
}
