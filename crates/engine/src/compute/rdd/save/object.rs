//! Part files of encoded values, read as partitions. Persisted `Rdd`s spill to the same format.

use std::fs::File;
use std::io::BufReader;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::super::Rdd;
pub(crate) use super::chunks::{ObjectWriter, read_values};
use super::chunks::{damaged, read_header};
use super::staging::Part;
use crate::compute::exec::Task;
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::{SourceOutput, SourcePartition};
use millpond_wal::durable::failed;

/// Size of the read buffer, about one chunk.
const BUFFER: usize = 256 << 10;

pub(super) fn write_part<T: Serialize + DeserializeOwned + Send + 'static>(
    rdd: &Rdd<'static, T>,
    task: &Task,
    part: Part,
) -> Result<()> {
    let (number, of) = (part.number, part.of);
    part.write(|out| {
        let mut writer = ObjectWriter::begin(out, number, of)?;
        rdd.op.compute(task.partition, task, &mut |chunk| writer.write(&chunk))?;
        writer.finish()
    })
}

/// One part file as a partition.
struct ObjectPart<T> {
    path: PathBuf,
    part: u32,
    of: u32,
    values: PhantomData<fn() -> T>,
}

/// Returns the parts of a saved directory.
///
/// # Errors
/// Fails if the directory was not written by `save_as_object_file` or lacks a part.
pub(super) fn parts<T: DeserializeOwned + Send + 'static>(
    directory: &Path,
) -> Result<Vec<Arc<dyn SourcePartition<T>>>> {
    let mut paths = Vec::new();
    for entry in
        std::fs::read_dir(directory).map_err(|error| millpond_wal::durable::input_failed("read", directory, error))?
    {
        let entry = entry.map_err(|error| failed("list", directory, error))?;
        if entry.file_name().as_encoded_bytes().starts_with(b"part-") {
            paths.push(entry.path());
        }
    }
    paths.sort();
    let of = paths.len() as u32;
    if of == 0 {
        return Err(Error::new(ErrorKind::Restore, format!("{} holds no object files", directory.display())));
    }
    let mut parts: Vec<Arc<dyn SourcePartition<T>>> = Vec::with_capacity(paths.len());
    for (part, path) in paths.into_iter().enumerate() {
        let part = ObjectPart { path, part: part as u32, of, values: PhantomData };
        // Check that every part exists before computing anything.
        part.open()?;
        parts.push(Arc::new(part));
    }
    Ok(parts)
}

impl<T: DeserializeOwned + Send> SourcePartition<T> for ObjectPart<T> {
    fn compute(&self, out: &mut dyn SourceOutput<T>) -> Result<()> {
        let mut file = self.open()?;
        read_values(&self.path, &mut file, &mut |chunk| out.records(chunk)).map(drop)
    }

    fn records(&self) -> u64 {
        // The count is only known after reading the file.
        0
    }
}

impl<T> ObjectPart<T> {
    fn open(&self) -> Result<BufReader<File>> {
        let (file, part, of) = open(&self.path)?;
        if (part, of) == (self.part, self.of) {
            return Ok(file);
        }
        Err(damaged(
            &self.path,
            &format!(
                "is part {part} of {of}, and stands where part {} of {} should: a part is missing",
                self.part, self.of
            ),
        ))
    }
}

/// Opens an object file. Returns the reader, the part's number and the number of parts.
pub(crate) fn open(path: &Path) -> Result<(BufReader<File>, u32, u32)> {
    let file = File::open(path).map_err(|error| millpond_wal::durable::input_failed("read", path, error))?;
    let mut file = BufReader::with_capacity(BUFFER, file);
    let (part, of) = read_header(path, &mut file)?;
    Ok((file, part, of))
}

#[cfg(test)]
mod tests {
    use super::super::staging::PartWriter;
    use super::*;

    /// The example in crates/engine/FORMAT.md, "Object files".
    const PAGE: &str = "
        4d 50 4f 42 4a 45 43 54  02 00 00 00 02 00 00 00  03 00 00 00 ce fb 4f 7c
        03 00 00 00 ff ff ff ff  17 38 64 6a  75 36 34
        0c 00 00 00 02 00 00 00  e7 1b 6c 0c  01 00 00 00 07  03 00 00 00 fb 2c 01
        08 00 00 00 00 00 00 00  67 d3 8d dd  02 00 00 00 00 00 00 00";

    #[test]
    fn the_bytes_are_those_of_the_page() {
        let place = tempfile::tempdir().expect("a temporary directory");
        let path = place.path().join("part");
        let mut file = PartWriter::create(&path).expect("created");
        let mut writer = ObjectWriter::begin(&mut file, 2, 3).expect("begun");
        writer.write(&[7_u64, 300]).expect("written");
        writer.finish().expect("finished");
        file.finish(false).expect("flushed");
        let bytes = std::fs::read(&path).expect("read");
        let page: Vec<u8> =
            PAGE.split_whitespace().map(|byte| u8::from_str_radix(byte, 16).expect("two digits")).collect();
        assert_eq!(bytes, page, "{bytes:02x?}");
        let (mut file, part, of) = open(&path).expect("opened");
        let mut values = Vec::new();
        let records = read_values(&path, &mut file, &mut |chunk: Vec<u64>| {
            values.extend(chunk);
            Ok(())
        });
        assert_eq!((records.expect("read"), part, of, values), (2, 2, 3, vec![7_u64, 300]));
    }
}
