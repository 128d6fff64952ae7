//! Finds the field at which `serde_json` has failed. Its errors have only a line and a column.

/// Returns the names, joined by dots, of the fields around the place of an error. Keys that are not among `fields` are left out,
/// because the keys of a map are data.
pub(super) fn of(error: &serde_json::Error, json: &[u8], fields: &[&str]) -> Option<String> {
    let lines = json.split_inclusive(|byte| *byte == b'\n').take(error.line().checked_sub(1)?);
    let before = json.get(..lines.map(<[u8]>::len).sum::<usize>() + error.column()).filter(|_| error.is_data())?;
    // The key that each open object is at.
    let (mut keys, mut last_text, mut at) = (Vec::<&[u8]>::new(), &before[..0], 0);
    while let Some(byte) = before.get(at) {
        at += 1;
        match byte {
            b'{' => keys.push(b""),
            b'}' => _ = keys.pop(),
            b':' => *keys.last_mut()? = last_text,
            b'"' => {
                let start = at;
                while let Some(byte) = before.get(at).filter(|byte| **byte != b'"') {
                    at += if *byte == b'\\' { 2 } else { 1 };
                }
                last_text = before.get(start..at).unwrap_or_default();
                at += 1;
            }
            _ => {}
        }
    }
    // An error about a key follows that key, and belongs to the object around it.
    if json[before.len()..].trim_ascii_start().starts_with(b":") {
        keys.pop();
    }
    let names =
        Vec::from_iter(keys.iter().filter_map(|key| fields.iter().copied().find(|name| name.as_bytes() == *key)));
    (!names.is_empty()).then(|| names.join("."))
}
