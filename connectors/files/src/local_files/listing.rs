//! Lists the files of a directory, or those that match a pattern.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use super::writing::is_unfinished;
use super::{LocalFiles, stored};
use millpond_connector::error::{Error, Result};
use millpond_connector::files::StoredFile;
use millpond_wal::durable::input_failed;

/// Maximum number of ignored paths that a listing names.
const IGNORED_SHOWN: usize = 20;
/// Maximum depth of the directories that `**` enters.
const DEPTH_LIMIT: usize = 100;

/// Where to look for files.
#[derive(Clone, Debug)]
pub(super) enum Place {
    /// The files of the root, without subdirectories.
    Directory,
    /// The matching files, and the files in matching directories.
    Glob(String),
}

/// What Hadoop, Spark, Delta and the sinks keep beside their output. One that ends with `_` is followed by a number.
const STAGING: [&str; 9] = [
    "_SUCCESS",
    "_temporary",
    "_millpond",
    "_spark_metadata",
    "_delta_log",
    "_metadata",
    "_common_metadata",
    "_started_",
    "_committed_",
];

/// What one pass through a place has found.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) files: Vec<StoredFile>,
    /// Files and directories of which nothing is known.
    pub(crate) unreadable: Vec<(PathBuf, Error)>,
    /// Some of the paths that are left out on purpose, with the reason.
    pub(crate) ignored: Vec<(PathBuf, &'static str)>,
    /// Some of the paths that an underscore hides, except those of [`STAGING`].
    pub(crate) underscored: BTreeSet<PathBuf>,
    /// The directories in which files were looked for.
    pub(crate) directories: Vec<PathBuf>,
}

impl Listing {
    /// Returns the files, or an error if there may be more.
    pub(crate) fn complete(mut self) -> Result<Vec<StoredFile>> {
        self.unreadable.pop().map_or(Ok(self.files), |(_, error)| Err(error))
    }

    pub(crate) fn hide(&mut self, path: &Path) {
        let may_be_input = |name: &OsStr| {
            let name = name.to_string_lossy();
            name.starts_with('_') && !STAGING.contains(&name.trim_end_matches(|letter: char| letter.is_ascii_digit()))
        };
        if self.underscored.len() < IGNORED_SHOWN && path.iter().rfind(|name| is_hidden(name)).is_some_and(may_be_input)
        {
            self.underscored.insert(path.to_owned());
        }
        self.ignore(path, "its name marks it as hidden or unfinished");
    }

    fn ignore(&mut self, path: &Path, reason: &'static str) {
        if self.ignored.len() < IGNORED_SHOWN && self.ignored.iter().all(|(known, _)| known != path) {
            self.ignored.push((path.to_owned(), reason));
        }
    }
}

/// Returns whether shells or Hadoop's readers skip a name. `_day=1` is the name of a partition.
pub(crate) fn is_hidden(name: &OsStr) -> bool {
    let name = name.as_encoded_bytes();
    name.starts_with(b".") || (name.starts_with(b"_") && !name.contains(&b'='))
}

fn is_plain(part: &Component<'_>) -> bool {
    !part.as_os_str().as_encoded_bytes().iter().any(|c| b"*?[".contains(c))
}

/// Returns the directory that the paths of a pattern's files are relative to.
pub(super) fn directory_of(pattern: &str) -> PathBuf {
    let pattern = Path::new(pattern);
    if !pattern.is_absolute() {
        return PathBuf::new();
    }
    pattern.parent().unwrap_or(Path::new("/")).components().take_while(is_plain).collect()
}

/// A part of a pattern.
enum Step {
    Name(PathBuf),
    Wildcard(Pattern),
    AnyDirectories,
    /// The files of a directory.
    Files,
}

impl LocalFiles {
    /// Describes the place, for messages and for the fingerprint.
    pub(crate) fn describe(&self) -> String {
        match &self.place {
            Place::Directory => format!("directory {}", self.root.display()),
            Place::Glob(pattern) => format!("glob {pattern}"),
        }
    }

    /// Returns the directory or the pattern.
    pub(crate) fn as_given(&self) -> &Path {
        if let Place::Glob(pattern) = &self.place { pattern.as_ref() } else { &self.root }
    }

    /// Checks that the place can be listed.
    pub(crate) fn check(&self) -> Result<()> {
        match &self.place {
            Place::Directory if self.root.is_file() => Err(Error::configuration(format!(
                "{0} is a file, and the path must be that of a directory. To follow this file and its rotations, use the glob pattern `{0}*`",
                self.root.display()
            ))),
            Place::Directory => {
                fs::read_dir(&self.root).map(drop).map_err(|error| input_failed("list", &self.root, error))
            }
            Place::Glob(_) => self.steps().map(drop),
        }
    }

    /// Returns the deepest directory that contains all files, relative to the root.
    pub(crate) fn base(&self) -> PathBuf {
        let mut parts = self.parts();
        parts.pop();
        parts.into_iter().take_while(is_plain).collect()
    }

    /// Returns the path under which the system finds a file or directory.
    pub(crate) fn full(&self, path: &Path) -> PathBuf {
        Some(self.root.join(path)).filter(|full| !full.as_os_str().is_empty()).unwrap_or_else(|| ".".into())
    }

    /// Lists the files that `wants` returns true for. What vanishes meanwhile is left out.
    pub(crate) fn walk(&self, wants: &mut dyn FnMut(&Path) -> Result<bool>, hides_files: bool) -> Result<Listing> {
        let mut walk = Walk { files: self, wants, hides_files, above: Vec::new(), listing: Listing::default() };
        match self.check() {
            Err(error) if matches!(self.place, Place::Directory) => {
                walk.listing.unreadable.push((PathBuf::new(), error));
            }
            _ => walk.enter(Path::new(""), &self.steps()?)?,
        }
        let mut listing = walk.listing;
        // `logs/**/a*` can match a file both directly and through its directory.
        listing.files.sort_unstable_by(|a, b| a.path.as_os_str().cmp(b.path.as_os_str()));
        listing.files.dedup_by(|a, b| a.path == b.path);
        Ok(listing)
    }

    /// Lists the files of one directory that `wants` returns true for, whether they match or not.
    pub(crate) fn files_in(&self, directory: &Path, wants: impl Fn(&Path) -> bool) -> Vec<StoredFile> {
        let entries = fs::read_dir(self.full(directory)).into_iter().flatten().map_while(io::Result::ok);
        let paths = entries.map(|entry| directory.join(entry.file_name()));
        paths.filter(|path| wants(path)).filter_map(|path| self.file(path)).collect()
    }

    /// Looks up one file, whether it matches or not.
    pub(crate) fn file(&self, path: PathBuf) -> Option<StoredFile> {
        fs::metadata(self.full(&path)).ok().filter(fs::Metadata::is_file).map(|metadata| stored(path, &metadata))
    }

    /// Returns the parts of the pattern below the root.
    fn parts(&self) -> Vec<Component<'_>> {
        let Place::Glob(pattern) = &self.place else { return Vec::new() };
        let below = Path::new(pattern).components().skip(self.root.components().count());
        below.filter(|part| *part != Component::CurDir).collect()
    }

    fn steps(&self) -> Result<Vec<Step>> {
        let Place::Glob(pattern) = &self.place else { return Ok(vec![Step::Files]) };
        let refused = |error| Error::configuration(format!("`{pattern}` is not a pattern of paths: {error}"));
        let wildcard = |part: &str| Pattern::new(part).map(Step::Wildcard).map_err(refused);
        let step = |part: Component<'_>| match &*part.as_os_str().to_string_lossy() {
            "**" => Ok(Step::AnyDirectories),
            name if is_plain(&part) => Ok(Step::Name(name.into())),
            other => wildcard(other),
        };
        let mut steps = self.parts().into_iter().map(step).collect::<Result<Vec<_>>>()?;
        // These endings match only directories.
        if matches!(steps.last(), Some(Step::AnyDirectories)) {
            steps.extend([wildcard("*")?, Step::Files]);
        } else if pattern.ends_with('/') {
            steps.push(Step::Files);
        } else if let [.., Step::AnyDirectories, last] = &mut steps[..]
            && pattern.ends_with("/*")
        {
            // The same files, without a second pass through each directory.
            *last = Step::Files;
        }
        Ok(steps)
    }
}

struct Walk<'a> {
    files: &'a LocalFiles,
    wants: &'a mut dyn FnMut(&Path) -> Result<bool>,
    hides_files: bool,
    /// Device and inode of the directories that `**` has entered on the way here.
    above: Vec<(u64, u64)>,
    listing: Listing,
}

impl Walk<'_> {
    /// Finds the files that the steps lead to from a directory.
    fn enter(&mut self, directory: &Path, steps: &[Step]) -> Result<()> {
        let Some((step, rest)) = steps.split_first() else { return self.enter(directory, &[Step::Files]) };
        if rest.is_empty() {
            self.listing.directories.push(directory.to_owned());
        }
        match step {
            Step::Name(name) => {
                let path = directory.join(name);
                if rest.is_empty() && !self.files.full(&path).is_dir() {
                    self.add(path)
                } else {
                    self.enter(&path, rest)
                }
            }
            Step::Files => self.entries(directory).into_iter().try_for_each(|(path, is_directory)| {
                let is_plain = matches!(self.files.place, Place::Directory) && directory.as_os_str().is_empty();
                let name = name_of(&path);
                let is_hidden = if is_plain { name.as_encoded_bytes().starts_with(b".") } else { is_hidden(name) };
                match is_directory {
                    true if !self.above.is_empty() => {}
                    true if self.files.has_partitions && !is_hidden && name.as_encoded_bytes().contains(&b'=') => {
                        self.enter(&path, steps)?;
                    }
                    true => {
                        self.listing.ignore(&path, "it is a subdirectory: use a pattern with `**/*` to read its files");
                    }
                    false if is_hidden && self.hides_files => self.listing.hide(&path),
                    false => self.add(path)?,
                }
                Ok(())
            }),
            Step::Wildcard(pattern) => self.entries(directory).into_iter().try_for_each(|(path, is_directory)| {
                let is_hidden = is_hidden(name_of(&path)) && !pattern.as_str().starts_with(['.', '_']);
                if !pattern.matches(&name_of(&path).to_string_lossy()) || !(is_directory || rest.is_empty()) {
                    return Ok(());
                }
                if is_hidden && (is_directory || self.hides_files) {
                    self.listing.hide(&path);
                    return Ok(());
                }
                if is_directory { self.enter(&path, rest) } else { self.add(path) }
            }),
            Step::AnyDirectories => self.descend(directory, steps),
        }
    }

    /// Takes the steps after `**` from a directory and from all below it.
    fn descend(&mut self, directory: &Path, steps: &[Step]) -> Result<()> {
        let metadata = match self.above.len() {
            DEPTH_LIMIT => Err(io::Error::other(format!("it is more than {DEPTH_LIMIT} directories deep"))),
            _ => fs::metadata(self.files.full(directory)),
        };
        let id = self.unless_failed("list", directory, metadata).map(|metadata| (metadata.dev(), metadata.ino()));
        // A link can lead back to a directory above it.
        let Some(id) = id.filter(|id| !self.above.contains(id)) else { return Ok(()) };
        self.above.push(id);
        self.enter(directory, &steps[1..])?;
        for (path, _) in self.entries(directory).into_iter().filter(|(_, is_directory)| *is_directory) {
            if is_hidden(name_of(&path)) { self.listing.hide(&path) } else { self.descend(&path, steps)? }
        }
        self.above.pop();
        Ok(())
    }

    /// Returns the paths in a directory, and whether each leads to a directory.
    fn entries(&mut self, directory: &Path) -> Vec<(PathBuf, bool)> {
        let describe = |entry: fs::DirEntry| {
            let is_directory = |kind: fs::FileType| kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
            (directory.join(entry.file_name()), entry.file_type().is_ok_and(is_directory))
        };
        let entries = fs::read_dir(self.files.full(directory));
        let entries = entries.and_then(|entries| entries.map(|entry| entry.map(describe)).collect());
        self.unless_failed("list", directory, entries).unwrap_or_default()
    }

    fn add(&mut self, path: PathBuf) -> Result<()> {
        if !is_unfinished(&path) && (self.wants)(&path)? {
            match self.unless_failed("look at", &path, fs::metadata(self.files.full(&path))) {
                Some(metadata) if metadata.is_file() => self.listing.files.push(stored(path, &metadata)),
                Some(_) => self.listing.ignore(&path, "it is not a regular file"),
                None => {}
            }
        }
        Ok(())
    }

    /// Notes an error, unless it says that the path leads nowhere.
    fn unless_failed<R>(&mut self, what: &str, path: &Path, result: io::Result<R>) -> Option<R> {
        let note = |error: io::Error| {
            if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
                self.listing.unreadable.push((path.to_owned(), input_failed(what, &self.files.full(path), error)));
            }
        };
        result.map_err(note).ok()
    }
}

fn name_of(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}
