//! [`ObjectFiles`]: the objects below a prefix, as files.

use std::fmt;
use std::io::{self, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::{Buf, Bytes};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use millpond_connector::files::{FileReader, FileStore, FileVersion, FileWriter, Finished, StoredFile};
use millpond_connector::{Error, ErrorKind, Result};
use object_store::path::Path as Key;
use object_store::{GetOptions, GetRange, ObjectMeta, ObjectStoreExt, PutMode, PutOptions, PutPayload};

use crate::location::Location;
use crate::requests::{Requests, repeated};
use crate::urls::without_secrets;

/// Maximum size of an object, which is written with a single request.
const SIZE_LIMIT_BYTES: usize = 1 << 30;
/// A store may refuse a new object because another request for it is under way, although none succeeds.
const PUT_TRIES: u32 = 5;
/// Maximum number of hidden copies of one object that are deleted on HDFS.
const COPIES_LIMIT: u32 = 8;

/// The objects below a prefix of an object store, or the files below a directory on HDFS.
///
/// Pass it to `FileSource::store` to read them. The URL is one of these:
///
/// | | |
/// |---|---|
/// | `s3://bucket/prefix` | Amazon S3 and compatible stores. Credentials come from the environment (`AWS_ACCESS_KEY_ID` ...), the profile of the AWS command line, or the role of the machine |
/// | `gs://bucket/prefix` | Google Cloud Storage. Credentials come from `GOOGLE_APPLICATION_CREDENTIALS` and the like, or the account of the machine |
/// | `az://container/prefix`, `abfss://container@account.dfs.core.windows.net/prefix` | Azure. Account and credentials come from the environment (`AZURE_STORAGE_ACCOUNT_NAME`, `AZURE_STORAGE_ACCOUNT_KEY` ...), or the identity of the machine |
/// | `hdfs://namenode:8020/path` | HDFS, with the settings in `HADOOP_CONF_DIR` |
/// | `file:///path` | a directory, for tables. Needs the feature `delta` or `iceberg` |
///
/// ```
/// use millpond::objects::ObjectFiles;
/// use millpond::source::FileSource;
///
/// let orders = FileSource::store(ObjectFiles::at("s3://shop/orders"));
/// ```
#[derive(Clone)]
pub struct ObjectFiles {
    url: String,
    root: PathBuf,
    /// The part of the root after the URL; usually empty.
    folder: PathBuf,
    settings: Vec<(String, String)>,
    opened: Arc<Mutex<Option<Arc<Opened>>>>,
}

struct Opened {
    location: Location,
    requests: Requests,
    /// It is reached by HTTP, where a request can get lost.
    is_cloud: bool,
}

impl ObjectFiles {
    /// Names the objects below a prefix. Does not connect.
    pub fn at(url: impl Into<String>) -> Self {
        let url = without_secrets(url.into());
        ObjectFiles {
            root: url.trim_end_matches('/').into(),
            folder: PathBuf::new(),
            url,
            settings: Vec::new(),
            opened: Arc::default(),
        }
    }

    /// Sets an option of the client, such as `aws_region`, `aws_profile`, `aws_endpoint` or `aws_allow_http`; on HDFS, a property of Hadoop.
    /// It overrides the environment. An unknown option is an error at the start, except on HDFS.
    pub fn setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.settings.push((key.into(), value.into()));
        self.opened = Arc::default();
        self
    }

    /// Returns the client, which the first call creates.
    fn opened(&self) -> Result<Arc<Opened>> {
        let mut opened = self.opened.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(opened) = &*opened {
            return Ok(Arc::clone(opened));
        }
        let requests = Requests::start()?;
        let location = Location::open(&self.url, &self.settings, &requests)?;
        let is_cloud = !self.url.starts_with("file://") && !self.url.starts_with("hdfs://");
        Ok(Arc::clone(opened.insert(Arc::new(Opened { location, requests, is_cloud }))))
    }

    /// Returns the same objects over a client of its own, whose requests can be cancelled.
    pub(crate) fn separate(&self) -> Self {
        ObjectFiles { opened: Arc::default(), ..self.clone() }
    }

    /// Returns the objects below a longer prefix. They share the client with these.
    pub(crate) fn below(&self, folder: &str) -> Self {
        ObjectFiles { root: self.root.join(folder), folder: self.folder.join(folder), ..self.clone() }
    }

    /// Ends the requests under way, and all later ones, with an error.
    pub(crate) fn cancel(&self) {
        if let Ok(opened) = self.opened() {
            opened.requests.cancel();
        }
    }

    /// Fails after [`cancel`](Self::cancel), which by itself ends only requests that take long.
    #[cfg(feature = "tables")]
    pub(crate) fn check_cancelled(&self) -> Result<()> {
        match self.opened()?.requests.is_cancelled() {
            true => Err(Error::new(ErrorKind::Stopped, "the pipeline stops")),
            false => Ok(()),
        }
    }

    /// Reads a whole object; `None` if it does not exist.
    pub(crate) fn read(&self, path: impl AsRef<Path>) -> Result<Option<Vec<u8>>> {
        let Some(mut reader) = self.open(path.as_ref(), 0..SIZE_LIMIT_BYTES as u64)? else { return Ok(None) };
        let (what, mut bytes) = (format!("cannot read {}", self.name(path.as_ref())), Vec::new());
        if reader.version()?.size > SIZE_LIMIT_BYTES as u64 {
            return Err(Error::configuration(format!("{what}: it is larger than {SIZE_LIMIT_BYTES} bytes")));
        }
        reader.read_to_end(&mut bytes).map_err(|error| Error::new(ErrorKind::Retry, what).with_source(error))?;
        Ok(Some(bytes))
    }

    /// Finishes an object that is never deleted, and that all its writers give the same content.
    ///
    /// On HDFS, a writer renames a hidden copy. It leaves that behind if it is killed or comes second, so the copies are deleted here.
    pub(crate) fn finish_alone(&self, name: &str, writer: Box<dyn FileWriter>) -> Result<Finished> {
        let exists = |name: &str| self.open(name.as_ref(), 0..0).map(|found| found.is_some());
        let finished = match writer.finish() {
            outcome if !self.url.starts_with("hdfs://") => return outcome,
            // The first writer has deleted the copy of this one.
            Err(_) if exists(name).unwrap_or(false) => Finished::Exists,
            outcome => outcome?,
        };
        for copy in (1..=COPIES_LIMIT).map(|number| format!(".{name}.tmp.{number}")) {
            // Another writer may delete it at the same time.
            if exists(&copy)?
                && let Err(error) = self.delete(copy.as_ref())
                && exists(&copy)?
            {
                return Err(error);
            }
        }
        Ok(finished)
    }

    /// Writes an object, also if it exists.
    #[cfg(feature = "delta")]
    pub(crate) fn overwrite(&self, path: &str, content: String) -> Result<()> {
        let (opened, name) = (self.opened()?, self.name(Path::new(path)));
        let key = opened.key(&name, &self.folder.join(path))?;
        let put = || opened.location.store.put(&key, content.clone().into());
        opened.request(&format!("cannot write {name}"), content.len(), put).map(drop)
    }

    /// Returns the paths of the objects in a folder whose names sort after `name`, in any order.
    #[cfg(feature = "delta")]
    pub(crate) fn paths_after(&self, folder: &str, name: &str) -> Result<Vec<String>> {
        let (opened, below) = (self.opened()?, self.folder.join(folder));
        let (prefix, offset) = (opened.key(&self.url, &below)?, opened.key(&self.url, &below.join(name))?);
        let (what, mut paths) = (format!("cannot list {}", self.name(Path::new(folder))), Vec::new());
        let mut listing = opened.list(&what, || opened.location.store.list_with_offset(Some(&prefix), &offset))?;
        while let Some(meta) = opened.requests.run(&what, async { listing.next().await.transpose() })? {
            paths.extend(meta.location.as_ref().strip_prefix(prefix.as_ref()).map(|rest| format!("{folder}{rest}")));
        }
        Ok(paths)
    }

    fn name(&self, path: &Path) -> String {
        format!("{}/{}", self.root.display(), path.display())
    }
}

impl fmt::Debug for ObjectFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Not the settings, which may contain credentials.
        f.debug_struct("ObjectFiles").field("url", &self.url).finish_non_exhaustive()
    }
}

type Listing = BoxStream<'static, object_store::Result<ObjectMeta>>;

impl Opened {
    fn key(&self, name: &str, path: &Path) -> Result<Key> {
        let path = path.to_string_lossy();
        let prefix = self.location.prefix.as_ref();
        let key = if prefix.is_empty() { path.into_owned() } else { format!("{prefix}/{path}") };
        Key::parse(key).map_err(|error| crate::requests::failed(name, error.into()))
    }

    /// Waits for a request that sends this many bytes, and that may arrive twice.
    fn request<T, F>(&self, what: &str, bytes: usize, request: impl Fn() -> F) -> Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        if self.is_cloud {
            self.requests.run(what, repeated(bytes, request))
        } else {
            self.requests.run(what, request())
        }
    }

    /// Waits for the first page of a listing.
    fn list(&self, what: &str, list: impl Fn() -> Listing) -> Result<Listing> {
        self.request(what, 0, || async {
            let mut listing = list().fuse();
            let first = listing.next().await.transpose()?;
            Ok(futures_util::stream::iter(first.map(Ok)).chain(listing).boxed())
        })
    }

    /// Returns size and version of an object; `None` if it does not exist.
    fn look(&self, name: &str, key: &Key) -> Result<Option<ObjectMeta>> {
        self.request(&format!("cannot look at {name}"), 0, || found(self.location.store.head(key)))
    }
}

/// Turns the error for an object that does not exist into `None`.
async fn found<T>(request: impl Future<Output = object_store::Result<T>>) -> object_store::Result<Option<T>> {
    match request.await {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn version(meta: &ObjectMeta) -> FileVersion {
    // Listings and objects can report the time with different precision, but both have seconds.
    let seconds = u64::try_from(meta.last_modified.timestamp()).unwrap_or_default();
    let tag = meta.e_tag.clone().unwrap_or_else(|| meta.last_modified.timestamp_millis().to_string());
    // Some stores quote it only in one of the two.
    FileVersion::with_tag(meta.size, seconds, tag.trim_matches('"').as_bytes())
}

impl FileStore for ObjectFiles {
    fn root(&self) -> &Path {
        &self.root
    }

    fn list(&self, known: &mut dyn FnMut(&Path) -> bool) -> Result<Vec<StoredFile>> {
        let opened = self.opened()?;
        let prefix = &opened.key(&self.url, &self.folder)?;
        let (what, mut files) = (format!("cannot list {}", self.root.display()), Vec::new());
        let mut listing = opened.list(&what, || opened.location.store.list(Some(prefix)))?;
        // Each step has its own limit: there can be many pages.
        while let Some(meta) = opened.requests.run(&what, async { listing.next().await.transpose() })? {
            let Some(parts) = meta.location.prefix_match(prefix) else { continue };
            let path: PathBuf = parts.map(|part| part.as_ref().to_owned()).collect();
            // Some programs mark directories by an empty object whose name ends with a slash. It cannot be read.
            let is_file = || Ok::<_, Error>(meta.size > 0 || opened.look(&self.name(&path), &meta.location)?.is_some());
            if !path.as_os_str().is_empty() && !known(&path) && is_file()? {
                files.push(StoredFile::new(path, version(&meta)));
            }
        }
        Ok(files)
    }

    fn open(&self, path: &Path, range: Range<u64>) -> Result<Option<Box<dyn FileReader>>> {
        let (opened, name) = (self.opened()?, self.name(path));
        let key = opened.key(&name, &self.folder.join(path))?;
        let what = format!("cannot read {name}");
        let read = |range: Range<u64>| {
            let options = GetOptions { range: Some(GetRange::Bounded(range)), ..GetOptions::default() };
            opened.request(&what, 0, || found(opened.location.store.get_opts(&key, options.clone())))
        };
        // Stores refuse a range without bytes.
        let outcome = if range.is_empty() { Err(Error::new(ErrorKind::Retry, "")) } else { read(range.clone()) };
        let (version, stream) = match outcome {
            Ok(None) => return Ok(None),
            Ok(Some(result)) => (version(&result.meta), result.into_stream()),
            Err(error) => match opened.look(&name, &key)? {
                None => return Ok(None),
                Some(meta) if range.is_empty() || range.start >= meta.size => {
                    (version(&meta), futures_util::stream::empty().boxed())
                }
                Some(_) => return Err(error),
            },
        };
        Ok(Some(Box::new(ObjectReader { opened, what, version, stream, chunk: Bytes::new() })))
    }

    fn create(&self, path: &Path) -> Result<Box<dyn FileWriter>> {
        let (opened, name) = (self.opened()?, self.name(path));
        let key = opened.key(&name, &self.folder.join(path))?;
        Ok(Box::new(ObjectWriter { opened, name, key, content: Vec::new(), size: 0 }))
    }

    fn delete(&self, path: &Path) -> Result<()> {
        let (opened, name) = (self.opened()?, self.name(path));
        let key = opened.key(&name, &self.folder.join(path))?;
        opened.request(&format!("cannot delete {name}"), 0, || found(opened.location.store.delete(&key))).map(drop)
    }

    fn delete_all(&self, paths: &[&Path]) -> Result<()> {
        let (opened, Some(first)) = (self.opened()?, paths.first()) else { return Ok(()) };
        let keys = paths
            .iter()
            .map(|path| opened.key(&self.name(path), &self.folder.join(path)))
            .collect::<Result<Vec<_>>>()?;
        opened.request(&format!("cannot delete {}", self.name(first)), 0, || async {
            let mut deleted =
                opened.location.store.delete_stream(futures_util::stream::iter(keys.clone()).map(Ok).boxed());
            while let Some(outcome) = deleted.next().await {
                found(async { outcome }).await?;
            }
            Ok(())
        })
    }
}

struct ObjectReader {
    opened: Arc<Opened>,
    what: String,
    version: FileVersion,
    stream: BoxStream<'static, object_store::Result<Bytes>>,
    chunk: Bytes,
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let next = self.opened.requests.run(&self.what, async { self.stream.next().await.transpose() });
            match next.map_err(io::Error::other)? {
                Some(chunk) => self.chunk = chunk,
                None => return Ok(0),
            }
        }
        let count = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl FileReader for ObjectReader {
    fn version(&self) -> Result<FileVersion> {
        Ok(self.version)
    }
}

/// Keeps the content in memory, because only a single request can refuse to overwrite an object.
struct ObjectWriter {
    opened: Arc<Opened>,
    name: String,
    key: Key,
    content: Vec<Bytes>,
    size: usize,
}

impl FileWriter for ObjectWriter {
    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.size += bytes.len();
        if self.size > SIZE_LIMIT_BYTES {
            let what = format!("{} is larger than the limit of {SIZE_LIMIT_BYTES} bytes", self.name);
            return Err(Error::new(ErrorKind::Configuration, what));
        }
        self.content.push(Bytes::copy_from_slice(bytes));
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Finished> {
        let (what, opened) = (format!("cannot write {}", self.name), &self.opened);
        for _ in 0..PUT_TRIES {
            let created = || async {
                let content: PutPayload = self.content.iter().cloned().collect();
                match opened.location.store.put_opts(&self.key, content, PutOptions::from(PutMode::Create)).await {
                    Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                        Ok(false)
                    }
                    outcome => outcome.map(|_| true),
                }
            };
            if opened.request(&what, self.size, created)? {
                return Ok(Finished::Created);
            }
            if opened.look(&self.name, &self.key)?.is_some() {
                return Ok(Finished::Exists);
            }
        }
        Err(Error::new(ErrorKind::Retry, format!("{what}: the store refuses it, but there is no such object")))
    }
}
