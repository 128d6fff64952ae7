//! [`TextFiles`]: the current lines of text files as a data set.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::cut::{Cut, Limits};
use super::partition::Reading;
use super::place::Place;
use super::plan::Part;
use super::take::split;
use super::text::{Parked, Text, unreadable};
use crate::formats::{Compression, DecodePiece, Encoding, Format, Framing};
use crate::local_files::{LocalFiles, stored};
use millpond_connector::Result;
use millpond_connector::batch::{BatchContent, BatchInput, BatchSource};
use millpond_connector::files::StoredFile;
use millpond_connector::source::{OnMalformed, SourcePartition, Utf8};
use millpond_wal::durable::content_hash;
use millpond_wal::durable::input_failed;

/// Approximate size of a partition in bytes.
const PARTITION_BYTES: u64 = 4 << 20;

type Partitions<T> = Vec<Arc<dyn SourcePartition<T>>>;

/// Reads the lines of text files as a data set for `BatchContext::source`.
///
/// The path can be a file, a directory (with its subdirectories named `key=value`, and without hidden files), or a pattern such as `logs/2024-*/*.txt`. Files are
/// read in path order, and split into partitions of about 4 MiB. Text that is not valid UTF-8, or a line longer than 16
/// MiB, fails the task that reads it. Files such as `part-00000`, which `save_as_text_file` writes, are read exactly: their
/// first bytes are no byte order mark and no signature of a compression.
///
/// ```
/// use millpond::source::TextFiles;
///
/// let history = TextFiles::new("logs/2024-*/*.txt");
/// ```
#[derive(Clone, Debug)]
pub struct TextFiles {
    path: PathBuf,
    pub(super) format: Format,
}

impl TextFiles {
    /// Reads the file at `path`, the files of that directory, or the files that match it as a pattern.
    pub fn new(path: impl AsRef<Path>) -> Self {
        TextFiles { path: path.as_ref().to_owned(), format: Format::lines() }
    }
}

impl BatchSource for TextFiles {
    type Item = String;

    fn open(self) -> Result<BatchInput<String>> {
        let (partitions, files) = whole_files(&self.path, self.format, Arc::new(Utf8))?;
        let content = move || {
            let hash = content_hash(&files)?;
            Ok(format!("text of {} files, content {hash:016x}", files.len()))
        };
        let name = self.path.display().to_string();
        Ok(BatchInput { name, content: BatchContent::Computed(Box::new(content)), partitions })
    }
}

/// Returns the partitions of the files at a path, and the files in order.
pub(super) fn whole_files<T: Send + 'static>(
    path: &Path,
    mut format: Format,
    decoder: Arc<dyn DecodePiece<T>>,
) -> Result<(Partitions<T>, Vec<PathBuf>)> {
    let (store, files) = find(path)?;
    let is_text = matches!(format.framing, Framing::Lines { .. }) && format.encoding == Encoding::default();
    if is_text && files.iter().all(|file| is_saved_part(&file.path)) {
        format.encoding = Encoding::BINARY;
    }
    let place = Place::local(store);
    let mut partitions = Vec::new();
    for file in &files {
        let path = place.full(&file.path);
        let failed = |error| unreadable(&path, error);
        let text = Text::any(&|range| place.open(file, range), &path, &format, 0, file.size)?;
        let (text, mut cut) =
            (text.ok_or_else(|| failed(io::ErrorKind::NotFound.into()))?, Cut::at_start(Limits::NONE));
        let mut part =
            Part { path: file.path.clone(), size: file.size, is_compressed: text.is_compressed, ..Part::default() };
        match cut.advance(&format, text, || true) {
            Ok(_) => part.pieces = cut.pieces,
            Err(error) if part.is_compressed && Compression::is_damage(&error) => part.damage = Some(error.to_string()),
            Err(error) => return Err(failed(error)),
        }
        partitions.extend(split(part, 0, PARTITION_BYTES).into_iter().map(|part| vec![part]));
    }
    let paths = files.iter().map(|file| place.full(&file.path)).collect();
    let reading = Reading {
        place,
        format,
        on_malformed: OnMalformed::Stop,
        losses: None,
        parked: Parked::default(),
        has_refused: Arc::default(),
    };
    Ok((reading.partitions(partitions, &decoder, None), paths))
}

/// Recognizes the files of `save_as_text_file`. What looks like a byte order mark or a signature there is part of a record.
fn is_saved_part(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_prefix("part-"));
    number.is_some_and(|number| number.len() >= 5 && number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Finds the files in path order, and the store that they are in.
fn find(path: &Path) -> Result<(LocalFiles, Vec<StoredFile>)> {
    let visible = |files: &LocalFiles| files.clone().with_partitions().walk(&mut |_| Ok(true), true)?.complete();
    let (store, mut files) = match std::fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => {
            let store = LocalFiles::directory(path);
            let files = visible(&store)?;
            (store, files)
        }
        // Without a root, a file keeps its path.
        Ok(metadata) => (LocalFiles::directory(""), vec![stored(path.to_owned(), &metadata)]),
        Err(error) => {
            let Some(pattern) = path.to_str().filter(|pattern| pattern.contains(['*', '?', '['])) else {
                return Err(input_failed("read", path, error));
            };
            let store = LocalFiles::glob(pattern);
            let files = visible(&store)?;
            if files.is_empty() {
                return Err(input_failed("read", path, error));
            }
            (store, files)
        }
    };
    files.sort_by(|a, b| a.path.cmp(&b.path));
    Ok((store, files))
}
