//! What users of the Java client have, in the terms of librdkafka.
//!
//! - `properties` reads their files
//! - `names` translates properties and login modules
//! - `stores` reads truststores and keystores, and `jks` parses Java's own format

#[cfg(feature = "tls")]
mod jks;
mod names;
mod properties;
#[cfg(feature = "tls")]
mod stores;

use std::io::Read;
use std::path::Path;

use millpond_connector::{Error, Result};

pub(crate) use self::names::{is_for_members, is_only_java, is_unused, translate, untranslatable};
#[cfg(feature = "tls")]
pub(crate) use self::stores::translate_stores;

/// Maximum size of a file of properties or certificates.
const FILE_BYTES: u64 = 4 << 20;

/// Reads a file. `what` is its name in errors.
pub(crate) fn read_file(what: &str, path: &Path) -> Result<Vec<u8>> {
    let (cannot, mut bytes) = (format!("cannot read {what} {}", path.display()), Vec::new());
    match std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= FILE_BYTES => Ok(bytes),
        Ok(_) => Err(Error::configuration(format!("{cannot}: it is larger than {FILE_BYTES} bytes"))),
        Err(error) => Err(Error::configuration(cannot).with_source(error)),
    }
}

/// Reads a file of properties in UTF-8, or else in Latin-1.
pub(crate) fn read_properties(path: &Path) -> Result<Vec<(String, String)>> {
    let text = String::from_utf8(read_file("the Kafka properties", path)?);
    Ok(properties::parse(&text.unwrap_or_else(|error| error.into_bytes().into_iter().map(char::from).collect())))
}
