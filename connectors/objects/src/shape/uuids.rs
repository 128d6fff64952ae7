//! How Arrow describes a column of UUIDs.

use arrow_schema::DataType;

pub(crate) const UUID: DataType = DataType::FixedSizeBinary(16);

/// Returns the metadata that tells a field of UUIDs from one of other bytes.
pub(crate) fn uuid_mark() -> (String, String) {
    (arrow_schema::extension::EXTENSION_TYPE_NAME_KEY.into(), "arrow.uuid".into())
}
