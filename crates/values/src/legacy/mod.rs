//! What the committed batches of earlier releases need of this crate.

use serde::de::DeserializeOwned;

use crate::BoxError;

/// Deserializes JSON as 581ced1 and fdf0251 did: a long number reaches its field as a double.
pub fn json_with_doubles<T: DeserializeOwned>(json: &[u8]) -> Result<T, BoxError> {
    Ok(serde_json::from_slice(json)?)
}
