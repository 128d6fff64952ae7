//! The files of the newest version of a Delta table, from its log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::arrow::json::LineDelimitedWriter;
use datafusion::parquet::arrow::arrow_reader::ParquetRecordBatchReader;
use millpond::BoxError;
use millpond_columns::vectors;
use serde_json::Value;

use super::listing::{Listing, decoded, name_of};
use crate::engine::CHUNK_ROWS;

pub(super) const LOG: &str = "_delta_log";
/// Features of the protocol that are followed, or whose use is refused.
const KNOWN_FEATURES: [&str; 4] = ["timestampNtz", "vacuumProtocolCheck", "deletionVectors", "columnMapping"];

type Result<T> = std::result::Result<T, BoxError>;

#[derive(Default)]
struct Version {
    protocol: Value,
    metadata: Value,
    /// By path and deletion vector: the action that has added it.
    files: BTreeMap<(String, String), Value>,
}

impl Version {
    /// Reads the newest complete checkpoint, and the commits after it.
    fn newest(log: &Path) -> Result<Self> {
        let (mut checkpoints, mut last) = (BTreeMap::<(u64, usize), Vec<PathBuf>>::new(), 0);
        for entry in log.read_dir()? {
            let path = entry?.path();
            let name = name_of(&path);
            let words = Vec::from_iter(name.split('.'));
            match (words[0].parse::<u64>(), &words[1..]) {
                (Ok(number), ["json"]) => last = last.max(number),
                (Ok(number), ["checkpoint", "parquet"]) => checkpoints.entry((number, 1)).or_default().push(path),
                (Ok(number), ["checkpoint", _, parts, "parquet"]) => {
                    checkpoints.entry((number, parts.parse()?)).or_default().push(path)
                }
                _ => {}
            }
        }
        let checkpoint = checkpoints.into_iter().rfind(|((_, parts), files)| files.len() == *parts);
        let (first, parts) =
            checkpoint.map(|((number, _), files)| (number.saturating_add(1), files)).unwrap_or_default();
        let mut version = Version::default();
        for path in parts.into_iter().chain((first..=last).map(|number| log.join(format!("{number:020}.json")))) {
            version.read(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
        }
        Ok(version)
    }

    fn read(&mut self, path: &Path) -> Result<()> {
        if name_of(path).ends_with(".json") {
            return self.apply(BufReader::new(File::open(path)?));
        }
        for chunk in ParquetRecordBatchReader::try_new(File::open(path)?, CHUNK_ROWS)? {
            let mut lines = LineDelimitedWriter::new(Vec::new());
            lines.write(&chunk?)?;
            self.apply(&lines.into_inner()[..])?;
        }
        Ok(())
    }

    fn apply(&mut self, actions: impl Read) -> Result<()> {
        for line in serde_json::Deserializer::from_reader(actions).into_iter::<BTreeMap<String, Value>>() {
            for (kind, action) in line?.into_iter().filter(|(_, action)| action.is_object()) {
                let vector = vectors::id_of(&action["deletionVector"]);
                let file = (decoded(action["path"].as_str().unwrap_or_default()), vector);
                match kind.as_str() {
                    "protocol" => self.protocol = action,
                    "metaData" => self.metadata = action,
                    "add" => drop(self.files.insert(file, action)),
                    "remove" => drop(self.files.remove(&file)),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    fn unsupported(&self) -> Option<&str> {
        let mapping = self.metadata["configuration"]["delta.columnMapping.mode"].as_str();
        let is_outside =
            |path: &str| path.starts_with('/') || path.contains(":/") || path.split('/').any(|step| step == "..");
        let used = [
            ("a newer protocol", self.protocol["minReaderVersion"].as_u64() > Some(3)),
            ("column mapping", mapping.is_some_and(|mode| mode != "none")),
            ("files outside its directory", self.files.keys().any(|(path, _)| is_outside(path))),
        ];
        let unknown = texts(&self.protocol["readerFeatures"]).find(|name| !KNOWN_FEATURES.contains(name));
        used.into_iter().find(|(_, is_used)| *is_used).map(|(name, _)| name).or(unknown)
    }
}

/// Lists the files of the table at `root` that are in `directory`.
pub(super) fn listing(root: &Path, directory: &Path) -> Result<Listing> {
    let version = Version::newest(&root.join(LOG))?;
    if let Some(feature) = version.unsupported() {
        return Err(format!(
            "this Delta table uses {feature}, which SQL cannot read. Export its rows to plain Parquet files"
        )
        .into());
    }
    let schema: Value =
        serde_json::from_str(version.metadata["schemaString"].as_str().ok_or("the Delta log has no schema")?)?;
    let field = |field: &Value| Some(Field::new(field["name"].as_str()?, data_type(field["type"].as_str()?)?, true));
    let files = version.files.iter().map(|((path, _), add)| {
        let value =
            |name: &str| add["partitionValues"][name].as_str().filter(|text| !text.is_empty()).map(String::from);
        (root.join(path), texts(&version.metadata["partitionColumns"]).map(|name| (name.into(), value(name))).collect())
    });
    let fetch = |path: &str| {
        std::fs::read(root.join(path)).map_err(|error| super::unfit(format!("cannot read {path}: {error}")))
    };
    let marked =
        version.files.iter().filter(|((path, vector), _)| !vector.is_empty() && root.join(path).starts_with(directory));
    let deleted = marked.map(|((path, _), add)| Ok((root.join(path), vectors::read(&add["deletionVector"], fetch)?)));
    Ok(Listing {
        deleted: deleted.collect::<Result<_>>()?,
        files: files.filter(|(path, _)| path.starts_with(directory)).collect(),
        declared: schema["fields"].as_array().into_iter().flatten().filter_map(field).collect(),
    })
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn data_type(name: &str) -> Option<DataType> {
    Some(match name {
        "string" => DataType::Utf8,
        "binary" => DataType::Binary,
        "boolean" => DataType::Boolean,
        "byte" => DataType::Int8,
        "short" => DataType::Int16,
        "integer" => DataType::Int32,
        "long" => DataType::Int64,
        "float" => DataType::Float32,
        "double" => DataType::Float64,
        "date" => DataType::Date32,
        "timestamp" => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
        "timestamp_ntz" => DataType::Timestamp(TimeUnit::Microsecond, None),
        _ => name.replace("decimal", "Decimal128").parse().ok()?,
    })
}
