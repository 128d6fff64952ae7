//! [`IcebergSink`]: appends to a table of Apache Iceberg, in format version 2, through a REST catalog.
//!
//! The marks of a writer are properties of the table, because snapshots expire. Each commit sets them together with a new
//! snapshot, on the condition that no other snapshot came first. A fence is therefore a snapshot without new files.
//!
//! - `catalog` sends the requests
//! - `metadata` reads what the catalog says about a table, and `ids` checks the numbers in it
//! - `expiry` chooses the snapshots that a commit removes
//! - `manifests` lists data files, in the format of `avro`

mod avro;
mod catalog;
mod expiry;
mod ids;
mod manifests;
mod metadata;

use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;

use millpond_connector::files::FileStore;
use millpond_connector::sink::{EncodeTexts, EncodedSink, MirrorAll, ValueOnly};
use millpond_connector::source::{ColumnKind, Origin, TextRow};
use millpond_connector::{Error, ErrorKind, Result};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::catalog::Catalog;
pub use self::catalog::Iceberg;
use self::manifests::NewSnapshot;
use self::metadata::Metadata;
use crate::shape::Shape;
use crate::table::database::{self, Place};
use crate::table::scalar::Partition;
use crate::table::writer::Open;
use crate::table::{Commit, Definition, Layout, LiveFiles, Log, Marks, now_ms, random};
use crate::{ObjectFiles, ObjectSink, Parquet, TableSink};

/// Appends a stream to an Iceberg table in a REST catalog, exactly once. [`TableSink`] has the settings.
///
/// ```
/// use millpond::prelude::*;
///
/// fn write(orders: DStream<(String, i64)>) {
///     let sink = IcebergSink::to("http://localhost:8181", "shop.orders")
///         .warehouse("lake")
///         .root_certificate("/etc/shop/ca.pem")
///         .header("authorization", "Bearer TOKEN")
///         .storage_setting("aws_region", "eu-central-1");
///     orders.sink("lake", sink.columns(["shop", "cents"]).partition_by(["shop"]));
/// }
/// ```
pub type IcebergSink<T> = TableSink<T, Iceberg>;

impl<T> TableSink<T, Iceberg> {
    /// Writes to the table `NAMESPACE.NAME` of the catalog at a URL, which ends before `/v1`. For a mirror of all tables, name
    /// only the namespace. Does not connect.
    pub fn to(catalog: impl Into<String>, table: impl Into<String>) -> Self {
        TableSink::new(Iceberg { url: catalog.into(), table: table.into(), ..Iceberg::default() })
    }

    /// Trusts the certificates in this PEM file, in place of those of the system.
    pub fn root_certificate(mut self, path: impl Into<PathBuf>) -> Self {
        self.format.root_certificate = Some(path.into());
        self
    }

    /// Chooses one of the catalog's warehouses. Default: the catalog decides.
    pub fn warehouse(mut self, name: impl Into<String>) -> Self {
        self.format.warehouse = Some(name.into());
        self
    }

    /// Adds a header to each request to the catalog, such as `authorization`.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.format.headers.push((name.into(), value.into()));
        self
    }

    /// Gets tokens for the catalog by OAuth 2 with client credentials, and a new one when the catalog refuses the last one.
    pub fn oauth(mut self, token_url: &str, client_id: &str, client_secret: &str, scope: &str) -> Self {
        self.format.oauth = Some([token_url, client_id, client_secret, scope].map(str::to_owned));
        self
    }

    /// Signs the requests to the catalog for a service of AWS, `glue` or `s3tables`, with the credentials and the region of the table's
    /// files. Needs the feature `s3`.
    #[cfg(feature = "s3")]
    pub fn aws_signing_name(mut self, service: &'static str) -> Self {
        self.format.signing_name = Some(service);
        self
    }

    /// Sets an option of the client that writes the table's files, as [`ObjectFiles::setting`] does. Default: the environment.
    pub fn storage_setting(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.format.storage.push((key.into(), value.into()));
        self
    }
}

impl<T: Serialize + DeserializeOwned + 'static> EncodedSink<T, ValueOnly> for TableSink<T, Iceberg> {
    type Sink = ObjectSink;
    type Encoder = Parquet<T>;

    fn into_parts(self) -> (ObjectSink, Parquet<T>) {
        let (name, open) = opener(self.format.clone(), self.definition.clone());
        self.build(name, open)
    }
}

/// Each table gets one of its name in the sink's namespace.
impl MirrorAll for TableSink<TextRow, Iceberg> {
    type Sink = ObjectSink;

    fn into_mirror_of(self, origin: Arc<dyn Origin>) -> Result<(ObjectSink, EncodeTexts)> {
        let namespace = Namespace(self.format.clone(), self.definition.clone());
        self.build_all(format!("Iceberg namespace {}", namespace.0.table), origin, Box::new(namespace))
    }
}

struct Namespace(Iceberg, Definition);

impl Place for Namespace {
    fn table(&self, name: &str) -> (String, Open) {
        opener(
            Iceberg { table: format!("{}.{}", self.0.table, name.replace('.', "_")), ..self.0.clone() },
            self.1.clone(),
        )
    }

    /// Only a table has a location.
    fn staging(&self) -> Result<ObjectFiles> {
        let shape = database::encoder(&[("unused".into(), ColumnKind::Bool, false)], &[]).shape()?;
        Ok(self.table("millpond_staging").1(&shape)?.files().clone())
    }
}

fn opener(settings: Iceberg, definition: Definition) -> (String, Open) {
    (format!("Iceberg table {}", settings.table), Box::new(move |shape| open(&settings, &definition, shape)))
}

struct IcebergLog {
    catalog: Catalog,
    definition: Definition,
    metadata: Metadata,
    files: ObjectFiles,
}

/// Creates the table if it is missing, because only the catalog knows its location.
fn open(settings: &Iceberg, definition: &Definition, shape: &Shape) -> Result<Box<dyn Log>> {
    let mut catalog = Catalog::connect(settings)?;
    let metadata = match catalog.load()? {
        Some(metadata) => metadata,
        None => catalog.create(metadata::new_table(definition, shape)?)?,
    };
    let files = ObjectFiles::at(metadata::url_of(metadata.location()));
    let files = settings.storage.iter().fold(files, |files, (key, value)| files.setting(key, value));
    Ok(Box::new(IcebergLog { catalog, definition: definition.clone(), metadata, files }))
}

impl Log for IcebergLog {
    fn files(&self) -> &ObjectFiles {
        &self.files
    }

    fn refresh(&mut self) -> Result<()> {
        self.files.check_cancelled()?;
        let found = self.catalog.load()?.filter(|found| found.location() == self.metadata.location());
        let what = "the table was dropped, renamed or moved. Restore it, or start again to write to a new one";
        self.metadata = found.ok_or_else(|| Error::new(ErrorKind::Restore, what))?;
        Ok(())
    }

    fn marks(&self, writer: &str) -> Marks {
        Marks::read(writer, |key| self.metadata.number(key))
    }

    fn layout(&self, shape: &Shape) -> Result<Layout> {
        Ok(self.metadata.plan(&self.definition, shape)?.layout)
    }

    fn new_path(&self, _: &Layout, _: &Partition) -> Result<String> {
        self.path_beside("")
    }

    fn live_files(&mut self) -> Result<LiveFiles> {
        manifests::live_files(&self.files, &self.metadata)
    }

    fn path_beside(&self, _: &str) -> Result<String> {
        Ok(format!("{}millpond-{:032x}.parquet", self.metadata.folder("data")?, random()?))
    }

    fn commit(&mut self, commit: &Commit<'_>) -> Result<bool> {
        let (table, plan) = (&self.metadata.0, self.metadata.plan(&self.definition, commit.shape)?);
        commit.check_dropped(&self.metadata.added_again(&plan, !commit.is_fence()))?;
        let (snapshot, written) =
            NewSnapshot::write(&self.files, &self.metadata, &plan, commit.files, commit.replaced)?;
        let requirements = json!([
            {"type": "assert-table-uuid", "uuid": table["table-uuid"]},
            {"type": "assert-ref-snapshot-id", "ref": "main", "snapshot-id": snapshot["parent-snapshot-id"]},
            {"type": "assert-current-schema-id", "current-schema-id": table["current-schema-id"]},
            {"type": "assert-last-assigned-field-id", "last-assigned-field-id": table["last-column-id"]},
            {"type": "assert-default-spec-id", "default-spec-id": table["default-spec-id"]},
        ]);
        let mut updates = Vec::new();
        if table["last-column-id"] != plan.last_id {
            updates.push(json!({"action": "add-schema", "schema": plan.schema, "last-column-id": plan.last_id}));
            updates.push(json!({"action": "set-current-schema", "schema-id": -1}));
        }
        // The branch keeps its settings for retention.
        let mut branch = Value::from(table["refs"]["main"].as_object().cloned().unwrap_or_default());
        for (key, value) in [("action", "set-snapshot-ref"), ("ref-name", "main"), ("type", "branch")] {
            branch[key] = value.into();
        }
        branch["snapshot-id"] = snapshot["snapshot-id"].clone();
        let marks = Value::from_iter(commit.marks.named(commit.writer).map(|(key, value)| (key, value.to_string())));
        updates.push(json!({"action": "add-snapshot", "snapshot": snapshot}));
        updates.extend([branch, json!({"action": "set-properties", "updates": marks})]);
        let expired = expiry::expired(&self.metadata, now_ms());
        if !expired.is_empty() {
            let ids = Value::from_iter(expired.iter().map(|[snapshot, _]| snapshot["snapshot-id"].clone()));
            updates.push(json!({"action": "remove-snapshots", "snapshot-ids": ids}));
        }
        let sequence = table["last-sequence-number"].clone();
        let refusal = match self.catalog.commit(&json!({"requirements": requirements, "updates": updates})) {
            Ok(false) => None,
            Ok(true) => {
                if let Err(error) =
                    expired.iter().try_for_each(|pair| expiry::delete_files(&self.files, &self.metadata, *pair))
                {
                    tracing::warn!(%error, "some files of expired snapshots stay in the table's folder");
                }
                return Ok(true);
            }
            Err(error) if error.kind() == ErrorKind::Configuration => Some(error),
            outcome => return outcome,
        };
        // A proxy that repeats a request turns a success into a conflict, so only the marks show that the files are unused.
        let before = self.marks(commit.writer);
        self.refresh()?;
        // A commit to another branch takes the sequence number, and some catalogs call that a bad request.
        if let Some(refusal) = refusal.filter(|_| self.metadata.0["last-sequence-number"] == sequence) {
            return Err(refusal);
        }
        if self.marks(commit.writer) == before {
            written.iter().try_for_each(|path| self.files.delete(Path::new(path)))?;
        }
        Ok(false)
    }
}
