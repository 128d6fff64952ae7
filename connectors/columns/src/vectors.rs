//! The deletion vectors of Delta Lake: which rows of a data file no longer count (`PROTOCOL.md` of delta-io/delta).

use arrow_array::RecordBatch;
use millpond_values::{Error, ErrorKind, Result};
use serde_json::{Value, json};

/// The numbers of the deleted rows, counted from 0.
pub type Deleted = roaring::RoaringTreemap;

const FILE_VERSION: u8 = 1;
const MAGIC: [u8; 4] = 1_681_511_377_u32.to_le_bytes();
/// The length of a UUID in Z85.
const ID_LETTERS: usize = 20;

/// Returns what tells one vector of a data file from another. It is empty for none.
pub fn id_of(descriptor: &Value) -> String {
    let text = |key| descriptor[key].as_str().unwrap_or_default();
    let offset = descriptor["offset"].as_u64().map(|offset| format!("@{offset}"));
    [text("storageType"), text("pathOrInlineDv"), offset.as_deref().unwrap_or_default()].concat()
}

/// Returns the path of a vector's file in its table, if it has one there.
pub fn path_of(descriptor: &Value) -> Option<String> {
    let text = descriptor["pathOrInlineDv"].as_str().filter(|_| descriptor["storageType"] == "u")?;
    let (folder, id) = text.split_at_checked(text.len().checked_sub(ID_LETTERS)?)?;
    Some(path(folder, u128::from_be_bytes(z85::decode(id).ok()?.try_into().ok()?)))
}

fn path(folder: &str, id: u128) -> String {
    let (id, slash) = (format!("{id:032x}"), if folder.is_empty() { "" } else { "/" });
    format!(
        "{folder}{slash}deletion_vector_{}-{}-{}-{}-{}.bin",
        &id[..8],
        &id[8..12],
        &id[12..16],
        &id[16..20],
        &id[20..]
    )
}

/// Reads the vector that an `add` action describes, or none for null. `fetch` returns the content of a file of the table.
///
/// # Errors
/// The vector is damaged, or outside of its table.
pub fn read(descriptor: &Value, fetch: impl FnOnce(&str) -> Result<Vec<u8>>) -> Result<Deleted> {
    let bytes = descriptor["sizeInBytes"].as_u64().unwrap_or(0) as usize;
    let vector = match path_of(descriptor) {
        _ if descriptor.is_null() => return Ok(Deleted::new()),
        Some(path) => in_file(&fetch(&path)?, descriptor["offset"].as_u64().unwrap_or(1) as usize, bytes),
        None if descriptor["storageType"] == "i" => {
            descriptor["pathOrInlineDv"].as_str().and_then(|text| decode(&z85::decode(text).ok()?))
        }
        None => None,
    };
    vector.filter(|vector| descriptor["cardinality"] == vector.len()).ok_or_else(|| {
        let what = format!("deletion vector {} is damaged, or outside of its table. Restore it", id_of(descriptor));
        Error::new(ErrorKind::Restore, what)
    })
}

fn in_file(file: &[u8], offset: usize, bytes: usize) -> Option<Deleted> {
    let (content, rest) = file.get(offset.checked_add(4)?..)?.split_at_checked(bytes)?;
    rest.starts_with(&crc32fast::hash(content).to_be_bytes()).then(|| decode(content))?
}

fn decode(content: &[u8]) -> Option<Deleted> {
    Deleted::deserialize_from(content.strip_prefix(&MAGIC)?).ok()
}

/// Returns the rows that are not deleted. `first` is the number of the first one in its file, and is advanced past them.
///
/// # Errors
/// The columns cannot be filtered.
pub fn without(deleted: &Deleted, first: &mut u64, rows: RecordBatch) -> Result<RecordBatch> {
    let numbers = *first..*first + rows.num_rows() as u64;
    *first = numbers.end;
    if deleted.is_empty() {
        return Ok(rows);
    }
    let stays = Vec::from_iter(numbers.map(|row| !deleted.contains(row)));
    arrow_select::filter::filter_record_batch(&rows, &stays.into()).map_err(crate::failed)
}

/// Returns the path and the content of a new file with these vectors, and the descriptor of each.
pub fn write<'v>(folder: &str, id: u128, vectors: impl Iterator<Item = &'v Deleted>) -> (String, Vec<u8>, Vec<Value>) {
    let (mut file, place) = (vec![FILE_VERSION], format!("{folder}{}", z85::encode(id.to_be_bytes())));
    let descriptors = Vec::from_iter(vectors.map(|vector| {
        let (mut content, offset) = (MAGIC.to_vec(), file.len());
        vector.serialize_into(&mut content).expect("a vector takes all bytes");
        file.extend([&(content.len() as u32).to_be_bytes(), &content[..], &crc32fast::hash(&content).to_be_bytes()].concat());
        json!({"storageType": "u", "pathOrInlineDv": place, "offset": offset, "sizeInBytes": content.len(), "cardinality": vector.len()})
    }));
    (path(folder, id), file, descriptors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vector_comes_back_from_its_file_unless_that_is_damaged() {
        let vectors = [Deleted::from_iter([3, 4, 70_000]), Deleted::from_iter(0..9000)];
        let (path, mut file, descriptors) = write("ab", 7 << 100, vectors.iter());
        assert_eq!(path_of(&descriptors[1]), Some(path));
        assert_eq!([0, 1].map(|at| read(&descriptors[at], |_| Ok(file.clone())).unwrap()), vectors);
        file[30] ^= 1;
        assert_eq!(read(&descriptors[0], |_| Ok(file)).unwrap_err().kind(), ErrorKind::Restore);
    }

    #[test]
    fn a_path_is_derived_as_the_protocol_shows_it() {
        let descriptor = json!({"storageType": "u", "pathOrInlineDv": "ab^-aqEH.-t@S}K{vb[*k^"});
        assert_eq!(path_of(&descriptor).unwrap(), "ab/deletion_vector_d2c639aa-8816-431a-aaf6-d3fe2512ff61.bin");
    }
}
