//! Which files of a directory belong to a table, and what the names of their directories say.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use datafusion::arrow::datatypes::Field;
use millpond::Result;
use millpond_columns::vectors::Deleted;
use percent_encoding::percent_decode_str;

use super::unfit;

/// The value of a partition that stands for null.
const MISSING: &str = "__HIVE_DEFAULT_PARTITION__";

/// The names and values of the columns that are the same for a whole file.
pub(super) type Partition = Vec<(String, Option<String>)>;

#[derive(Default)]
pub(crate) struct Listing {
    /// In the order of their paths.
    pub(super) files: Vec<(PathBuf, Partition)>,
    /// The columns whose types a log declares.
    pub(super) declared: Vec<Field>,
    /// The rows that a log has deleted, for the files that have any.
    pub(super) deleted: BTreeMap<PathBuf, Deleted>,
}

impl Listing {
    /// Lists the file at `path`, or the files of a directory that have the extension in any case.
    pub(super) fn of_directory(path: &Path, extension: &str) -> Result<Self> {
        let mut listing = Listing::default();
        listing.add(path, extension, Partition::new()).map_err(unfit)?;
        listing.files.sort_by(|one, other| one.0.as_os_str().cmp(other.0.as_os_str()));
        Ok(listing)
    }

    fn add(&mut self, path: &Path, extension: &str, partition: Partition) -> io::Result<()> {
        if !path.metadata()?.is_dir() {
            self.files.push((std::path::absolute(path)?, partition));
            return Ok(());
        }
        // `FileSink` gives its JSON no extension.
        let has_json_parts = extension == "json" && is_numbered(path, "batch-");
        for entry in path.read_dir()? {
            let path = entry?.path();
            let (name, mut partition) = (name_of(&path), partition.clone());
            let is_part = match (path.is_dir(), name.split_once('=')) {
                (true, Some((column, value))) => {
                    partition.push((decoded(column), (value != MISSING).then(|| decoded(value))));
                    true
                }
                (true, None) => is_numbered(&path, "batch-"),
                (false, _) => {
                    let own = name.rsplit_once('.').unwrap_or_default().1.to_lowercase();
                    own == extension
                        || extension == "json" && matches!(&*own, "jsonl" | "ndjson")
                        || has_json_parts && is_numbered(&path, "part-")
                }
            };
            if is_part && !name.starts_with('.') {
                self.add(&path, extension, partition)?;
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn paths(&self) -> Vec<PathBuf> {
        self.files.iter().map(|(path, _)| path.clone()).collect()
    }
}

/// Refuses the directory of a table whose log may have replaced some of the files.
pub(super) fn refuse_other_logs(root: &Path) -> Result<()> {
    let is_iceberg = |metadata: &str| {
        let mut entries = root.join(metadata).read_dir().into_iter().flatten().flatten();
        entries.any(|entry| name_of(&entry.path()).ends_with(".metadata.json"))
    };
    let format = match () {
        () if is_iceberg("metadata") || root.ends_with("data") && is_iceberg("../metadata") => "Iceberg",
        () if root.join(".hoodie").is_dir() => "Hudi",
        () if root.join("_spark_metadata").is_dir() => "Spark's streaming",
        () => return Ok(()),
    };
    Err(unfit(format!(
        "this is a table of {format}, and only its log says which files count. Export its rows to plain files, or name one file"
    )))
}

pub(super) fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn is_numbered(path: &Path, prefix: &str) -> bool {
    name_of(path).strip_prefix(prefix).is_some_and(|number| number.parse::<u64>().is_ok())
}

pub(super) fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
