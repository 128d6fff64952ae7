//! Where a file source finds its files.

use std::any::Any;
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::local_files::{Listing, LocalFiles, is_hidden, stored};
use millpond_connector::error::{Error, Result};
use millpond_connector::files::{FileStore, StoredFile};
use millpond_connector::guard;
use millpond_wal::durable::input_failed;

/// Returns whether to read the file at a path.
pub(super) type Filter = Arc<dyn Fn(&Path) -> bool + Send + Sync>;

/// The folders of Delta, Hudi and Spark's streaming. Iceberg is known by the names of its files.
const TABLE_LOGS: [&str; 3] = ["_delta_log", ".hoodie", "_spark_metadata"];

/// A store, and which of its files to read.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) store: Arc<dyn FileStore>,
    /// The same store, if it is a file system. Only there are files renamed, linked, and visible while they are written.
    pub(super) local: Option<LocalFiles>,
    /// For messages and for the fingerprint.
    pub(super) description: String,
    /// Without one, hidden files are left out.
    pub(super) filter: Option<Filter>,
    /// The files are of the kind that tables of a lake consist of.
    pub(super) has_columns: bool,
}

impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

impl Place {
    pub(super) fn local(files: LocalFiles) -> Self {
        Place { description: files.describe(), ..Place::store(files) }
    }

    pub(super) fn store(store: impl FileStore) -> Self {
        let local = (&store as &dyn Any).downcast_ref().cloned();
        let description = format!("files of {}", store.root().display());
        Place { store: Arc::new(store), local, description, filter: None, has_columns: false }
    }

    /// Returns the path of a file for messages, records and filters.
    pub(super) fn full(&self, path: &Path) -> PathBuf {
        self.store.root().join(path)
    }

    /// Asks the program's filter.
    pub(super) fn accepts(&self, path: &Path) -> Result<bool> {
        let Some(filter) = &self.filter else { return Ok(true) };
        let path = self.full(path);
        guard::call(guard::Place::FileFilter, || filter(&path))
            .map_err(|error| error.context(format!("the filter of files, at {}", path.display())))
    }

    /// Lists the files that `wants` returns true for.
    pub(super) fn list(&self, wants: &mut dyn FnMut(&Path) -> Result<bool>) -> Result<Listing> {
        if let Some(files) = &self.local {
            let beside = |name| files.files_in(&files.base().join(name), |_| true);
            if self.has_columns {
                let folders = TABLE_LOGS.into_iter().chain(["metadata", "../metadata"]);
                self.refuse_table(&Vec::from_iter(folders.flat_map(beside)))?;
            }
            return files.walk(wants, self.filter.is_none());
        }
        let (mut listing, files) = (Listing::default(), self.store.list(&mut |_| false)?);
        if self.has_columns {
            self.refuse_table(&files)?;
        }
        for file in files {
            if self.filter.is_none() && is_hidden_object(&file.path) {
                listing.hide(&file.path);
            } else if wants(&file.path)? {
                listing.files.push(file);
            }
        }
        Ok(listing)
    }

    /// A table keeps the files that it has replaced, so their rows would arrive twice.
    fn refuse_table(&self, files: &[StoredFile]) -> Result<()> {
        let is_log = |path: &Path| {
            path.iter().any(|name| TABLE_LOGS.iter().any(|log| name == *log))
                || path.to_string_lossy().ends_with(".metadata.json")
        };
        let Some(log) = files.iter().find(|file| is_log(&file.path)) else { return Ok(()) };
        Err(Error::configuration(format!(
            "{} is the log of a table, and only it says which of the table's files count. Export its rows to plain Parquet files, and read those",
            self.full(&log.path).display()
        )))
    }

    /// Returns what a file keeps when it is renamed or written to. Inode numbers are reused, so its birth is part of it.
    /// The number of the device is not, because it can change with every mount.
    pub(super) fn identity(&self, file: &StoredFile) -> Option<u64> {
        let is_known = self.local.is_some() && file.id != 0;
        is_known.then(|| xxh3_64_with_seed(&file.id.to_le_bytes(), file.created_ns.unwrap_or_default()))
    }

    /// Opens a listed file. Returns `None` if its path leads elsewhere by now.
    pub(super) fn open(&self, file: &StoredFile, range: Range<u64>) -> Result<Option<Box<dyn Read + Send>>> {
        if self.local.is_none() {
            let Some(reader) = self.store.open(&file.path, range.start..range.end.min(file.size))? else {
                return Ok(None);
            };
            return Ok((reader.version()? == file.version()).then_some(reader as _));
        }
        let path = self.full(&file.path);
        let opened = File::open(&path).and_then(|mut opened| {
            opened.seek(io::SeekFrom::Start(range.start))?;
            let is_same = self.identity(&stored(PathBuf::new(), &opened.metadata()?)) == self.identity(file);
            Ok(is_same.then(|| Box::new(opened.take(range.end.saturating_sub(range.start))) as _))
        });
        match opened {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map_err(|error| input_failed("read", &path, error)),
        }
    }

    /// Returns whether a file that was just read is still as it was listed. An open object never changes.
    pub(super) fn is_unchanged(&self, file: &StoredFile) -> bool {
        self.local.as_ref().is_none_or(|files| files.file(file.path.clone()).as_ref() == Some(file))
    }
}

/// Hadoop's tools write `_SUCCESS` beside their output, and upload a file as `NAME._COPYING_`.
fn is_hidden_object(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().as_encoded_bytes();
    let in_hidden = path.parent().is_some_and(|directory| directory.iter().any(is_hidden));
    in_hidden || name.starts_with(b".") || name == b"_SUCCESS" || name.ends_with(b"._COPYING_")
}
