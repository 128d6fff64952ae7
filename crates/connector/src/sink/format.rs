//! Formats, which turn a key or a value alone into bytes.

use std::any::type_name;
use std::fmt::Display;

use serde::Serialize;

use super::{Json, Text};
use crate::error::Result;

/// Encodes the key or the value of a record.
///
/// ```
/// use millpond_connector::sink::{Format, Json, Text};
///
/// assert_eq!(Text.write(&7)?, Some(b"7".to_vec()));
/// assert_eq!(Json.write(&None::<u64>)?, None);
/// # Ok::<(), millpond_connector::Error>(())
/// ```
pub trait Format<T>: Send + Sync + 'static {
    /// Returns the bytes. `None` is no key, or a tombstone.
    ///
    /// # Errors
    /// The value has no form in this format.
    fn write(&self, value: &T) -> Result<Option<Vec<u8>>>;

    /// Returns whether the bytes of a value are new ones, which no header of its input describes.
    fn encodes(&self, _value: &T) -> bool {
        false
    }

    /// Fills in what only a server knows, such as the id of a schema. A replay of committed output does not call it.
    fn complete(&self, topic: &str, is_key: bool, written: &mut [u8]) -> Result<()> {
        let _ = (topic, is_key, written);
        Ok(())
    }
}

/// Writes bytes as they are.
#[derive(Clone, Copy, Debug, Default)]
pub struct Binary;

impl<T: AsRef<[u8]>> Format<T> for Binary {
    fn write(&self, value: &T) -> Result<Option<Vec<u8>>> {
        Ok(Some(value.as_ref().to_vec()))
    }
}

impl<T: Display> Format<T> for Text {
    fn encodes(&self, _: &T) -> bool {
        true
    }

    fn write(&self, value: &T) -> Result<Option<Vec<u8>>> {
        Ok(Some(value.to_string().into_bytes()))
    }
}

impl<T: Serialize> Format<T> for Json {
    fn encodes(&self, _: &T) -> bool {
        true
    }

    fn write(&self, value: &T) -> Result<Option<Vec<u8>>> {
        Ok(Some(crate::json::Written::of(value)?.into_sorted()).filter(|json| !is_none::<T>(json)))
    }
}

/// Other values than `None` are `null` too, such as `()`, and must not delete their key.
pub(super) fn is_none<T>(json: &[u8]) -> bool {
    json == b"null" && is_option::<T>()
}

/// Returns whether `T` is an `Option`.
pub fn is_option<T>() -> bool {
    type_name::<T>().starts_with("core::option::Option<")
}
