//! Reads values that another version of their type has written.

use std::borrow::Cow;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::document::Document;
use super::structure::{Body, Fields, Leaf, Special, Structure, Type};
use super::tokens::{MARK, Scalar, Sign, wrap_in_some};
use super::{Codec, is_named};
use crate::error::Result;

/// How the values of a recorded structure become values of a type of this program.
///
/// ```
/// use millpond_connector::codec::{Codec, Conversion, Structure};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Account {
///     #[serde(default)]
///     fees: u64,
///     cents: u64,
/// }
///
/// let (codec, recorded) = (Codec::<Account>::new(), Structure::parse("Account { cents: u64 }").unwrap());
/// let conversion = Conversion::new(&recorded, codec.shape().structure()).expect("a field is new");
/// assert!(!conversion.keeps_bytes() && *conversion.apply(&[7])? != [7]);
/// assert_eq!(conversion.read(&codec, &[7])?.cents, 7);
/// let signed = Structure::parse("AccountV1 { cents: i64 }").unwrap();
/// assert!(Conversion::under_any_name(&signed, codec.shape().structure()).is_none());
/// # Ok::<(), millpond_connector::Error>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Conversion {
    /// The recorded structure, if the type would misread its bincode.
    pub(super) through: Option<Arc<Structure>>,
}

impl Conversion {
    /// Returns a conversion if `wanted` has every field and variant of `recorded`, with the same type. A part that either
    /// structure does not show matches any type, and each value decides.
    pub fn new(recorded: &Structure, wanted: &Structure) -> Option<Self> {
        Conversion::find(recorded, wanted, true)
    }

    /// Like [`new`](Self::new), but structs and enums may have other names.
    pub fn under_any_name(recorded: &Structure, wanted: &Structure) -> Option<Self> {
        Conversion::find(recorded, wanted, false)
    }

    fn find(old: &Structure, new: &Structure, compares_names: bool) -> Option<Self> {
        let mut comparison = Comparison { old, new, compares_names, passed: Vec::new(), has_moved: false };
        let fits = comparison.types(old.root(), new.root());
        fits.then(|| Conversion { through: comparison.has_moved.then(|| old.clone().into()) })
    }

    /// Returns whether each value has the same bincode in both types.
    pub fn keeps_bytes(&self) -> bool {
        self.through.is_none()
    }

    /// Decodes a value of the recorded structure.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program) if a new field has no default, or if a field would be lost.
    pub fn read<T: Serialize + DeserializeOwned>(&self, codec: &Codec<T>, bytes: &[u8]) -> Result<T> {
        codec.decode_whole(&self.apply(bytes)?)
    }

    /// Returns bytes that [`decode`](super::decode) reads as the wanted type.
    ///
    /// # Errors
    /// [`Program`](crate::ErrorKind::Program) if they do not have the recorded structure.
    pub fn apply<'a>(&self, bytes: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        Ok(match &self.through {
            Some(recorded) if !is_named(bytes) => Document::read(bytes, recorded)?.encode().into(),
            _ => bytes.into(),
        })
    }
}

struct Comparison<'a> {
    old: &'a Structure,
    new: &'a Structure,
    compares_names: bool,
    /// Pairs of definitions that are compared already, or right now.
    passed: Vec<(usize, usize)>,
    has_moved: bool,
}

impl Comparison<'_> {
    fn types(&mut self, old: &Type, new: &Type) -> bool {
        let text = &Type::Leaf(Leaf::Text);
        match (self.old.special(old), self.new.special(new)) {
            (Some(Special::Any | Special::Unknown), _) => return true,
            (_, Some(Special::Any | Special::Unknown)) => {
                self.has_moved = true;
                return true;
            }
            (Some(Special::Decimal), None) | (None, Some(Special::Decimal)) => {
                self.has_moved = true;
                return old == text || new == text;
            }
            (was, is) if was != is => return false,
            _ => {}
        }
        match (old, new) {
            (Type::Leaf(old), Type::Leaf(new)) => old == new,
            (Type::Option(old), Type::Option(new)) | (Type::Seq(old), Type::Seq(new)) => self.types(old, new),
            (Type::Map(old), Type::Map(new)) => self.types(&old.0, &new.0) && self.types(&old.1, &new.1),
            (Type::Tuple(old), Type::Tuple(new)) => self.tuples(old, new),
            (Type::Named(old), Type::Named(new)) => self.definitions(*old, *new),
            _ => false,
        }
    }

    fn tuples(&mut self, old: &[Type], new: &[Type]) -> bool {
        old.len() == new.len() && old.iter().zip(new).all(|(old, new)| self.types(old, new))
    }

    fn definitions(&mut self, old: usize, new: usize) -> bool {
        if self.passed.contains(&(old, new)) {
            return true;
        }
        self.passed.push((old, new));
        match (self.old.definition(old), self.new.definition(new)) {
            _ if self.compares_names && self.old.names[old] != self.new.names[new] => false,
            (Body::Struct(old), Body::Struct(new)) => self.fields(old, new),
            (Body::Enum(old), Body::Enum(new)) => self.by_name(old, new, Self::fields),
            _ => false,
        }
    }

    fn fields(&mut self, old: &Fields, new: &Fields) -> bool {
        match (old, new) {
            (Fields::Unit, Fields::Unit) => true,
            // The tracer has not reached this variant.
            (Fields::Tuple(old), _) if old.len() == 1 && self.old.special(&old[0]) == Some(Special::Unknown) => true,
            (Fields::Tuple(old), Fields::Tuple(new)) => self.tuples(old, new),
            (Fields::Named(old), Fields::Named(new)) => {
                self.has_moved |= old.len() != new.len();
                self.by_name(old, new, Self::types)
            }
            _ => false,
        }
    }

    fn by_name<T>(&mut self, old: &[(String, T)], new: &[(String, T)], fits: fn(&mut Self, &T, &T) -> bool) -> bool {
        old.iter().enumerate().all(|(was_at, (name, old))| {
            let is_at = new.iter().position(|(known, _)| known == name);
            self.has_moved |= is_at != Some(was_at);
            is_at.is_some_and(|at| fits(self, old, &new[at].1))
        })
    }
}

/// Takes an encoded value, and returns another one in the second codec.
type Replace<'f> = &'f dyn Fn(&[u8]) -> Result<Vec<u8>>;

impl Structure {
    /// Returns the structure at the end of a path. Its steps are names of fields or variants, positions in tuples, `*` for the
    /// elements of a list, and `?` for the value of an `Option`.
    ///
    /// ```
    /// use millpond_connector::codec::{self, Document, Scalar, Shape};
    ///
    /// let (structure, path) = (Shape::of::<Vec<(u8, bool)>>().structure(), ["*", "1"]);
    /// assert_eq!(structure.at(&path).as_ref(), Some(Shape::of::<bool>().structure()));
    /// let document = Document::read(&[1, 7, 0], structure)?;
    /// let replaced = document.replace(&path, &|_| Ok(Document::Scalar(Scalar::Text("no")).encode()))?;
    /// assert_eq!(codec::decode::<Vec<(u8, String)>>(&replaced)?, [(7, "no".into())]);
    /// # Ok::<(), millpond_connector::Error>(())
    /// ```
    pub fn at(&self, path: &[&str]) -> Option<Structure> {
        let root = path.iter().try_fold(self.root(), |of, step| match (of, *step) {
            _ if self.is_opaque(of) => Some(of),
            (Type::Seq(of), "*") | (Type::Option(of), "?") => Some(&**of),
            (Type::Tuple(types), _) => types.get(step.parse::<usize>().ok()?),
            (Type::Named(number), _) => match self.definition(*number) {
                Body::Struct(Fields::Named(fields)) => Some(&fields.iter().find(|(name, _)| name == step)?.1),
                Body::Enum(variants) => match &variants.iter().find(|(name, _)| name == step)?.1 {
                    Fields::Tuple(types) if types.len() == 1 => types.first(),
                    _ => None,
                },
                Body::Struct(_) => None,
            },
            _ => None,
        })?;
        Some(Structure { root: root.clone(), ..self.clone() })
    }
}

impl Document<'_> {
    /// Encodes the value with other parts at the end of a path (see [`Structure::at`]). `replace` gets each part in the second
    /// codec, and must answer in it.
    ///
    /// # Errors
    /// Those of `replace`.
    pub fn replace(&self, path: &[&str], replace: Replace<'_>) -> Result<Vec<u8>> {
        let mut out = MARK.to_vec();
        self.write_replaced(Some(path), false, replace, &mut out)?;
        Ok(out)
    }

    /// The sign of a readable value moves down to the parts beside the path, so that a new part can have either form.
    fn write_replaced(
        &self,
        path: Option<&[&str]>,
        is_readable: bool,
        replace: Replace<'_>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let write = |out: &mut Vec<u8>| {
            out.extend(is_readable.then_some(Sign::Readable as u8));
            self.write(out);
        };
        match (self, path) {
            (Document::Readable(inner), _) => inner.write_replaced(path, true, replace, out)?,
            (_, Some([])) => {
                let mut part = MARK.to_vec();
                write(&mut part);
                out.extend_from_slice(replace(&part)?.get(MARK.len()..).unwrap_or_default());
            }
            (Document::Scalar(Scalar::Null), _) => write(out),
            (_, Some(["?", rest @ ..])) => {
                let (start, inner) = (out.len(), if let Document::Some(inner) = self { inner } else { self });
                inner.write_replaced(Some(rest), is_readable, replace, out)?;
                wrap_in_some(out, start);
            }
            (Document::List(elements), Some([step, rest @ ..])) => {
                out.push(Sign::List as u8);
                for (position, element) in elements.iter().enumerate() {
                    let rest = (*step == "*" || step.parse() == Ok(position)).then_some(rest);
                    element.write_replaced(rest, is_readable, replace, out)?;
                }
                out.push(Sign::End as u8);
            }
            (Document::Map(entries), Some([step, rest @ ..])) => {
                out.push(Sign::Map as u8);
                for (name, value) in entries {
                    name.write(out);
                    value.write_replaced((name.text() == Some(step)).then_some(rest), is_readable, replace, out)?;
                }
                out.push(Sign::End as u8);
            }
            _ => write(out),
        }
        Ok(())
    }
}
