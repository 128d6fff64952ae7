//! The id of a record's schema, which precedes its body or is in a header.

/// Returns the id of a record's schema, what follows the id in its header, and its body. An id has 4 bytes, or 16 if it is a GUID.
#[inline]
pub(super) fn split<'a>(value: &'a [u8], header: Option<&'a [u8]>) -> Option<[&'a [u8]; 3]> {
    let Some(header) = header else {
        return value.strip_prefix(&[0])?.split_at_checked(4).map(|(id, body)| [id, &[], body]);
    };
    let (version, rest) = header.split_first()?;
    rest.split_at_checked(*[4, 16].get(usize::from(*version))?).map(|(id, path)| [id, path, value])
}

/// Returns the path under which a registry has this id.
pub(super) fn path_of(id: &[u8]) -> String {
    match id.try_into() {
        Ok(id) => format!("schemas/ids/{}", i32::from_be_bytes(id)),
        Err(_) => format!("schemas/guids/{}", uuid::Uuid::from_slice(id).unwrap_or_default()),
    }
}
