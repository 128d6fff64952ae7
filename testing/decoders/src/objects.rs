//! The modules that Delta and Iceberg share, with a store in memory, a fixed clock, and a counter for random numbers.

#[path = "../../../connectors/objects/src/table"]
pub(crate) mod table {
    mod layout;
    pub(crate) mod scalar;
    pub(crate) mod schema;
    pub(crate) mod transform;

    use std::sync::atomic::{AtomicU64, Ordering};

    use arrow_array::RecordBatch;

    pub(crate) use self::layout::{
        DataFile, Definition, Layout, LiveFile, LiveFiles, Replaced, Replacement, Rest, failed, malformed, unsupported,
    };

    pub(crate) fn now_ms() -> i64 {
        1_800_000_000_000
    }

    pub(crate) fn random() -> millpond_connector::Result<u128> {
        static NEXT: AtomicU64 = AtomicU64::new(1 << 60);
        Ok(u128::from(NEXT.fetch_add(1, Ordering::Relaxed)) << 65)
    }

    /// Describes the files that these rows would become.
    pub(crate) fn data_files(rows: &RecordBatch, layout: &Layout) -> Vec<DataFile> {
        let file = |(partition, rows): (_, RecordBatch)| {
            let mut statistics = Vec::from_iter(rows.schema().fields().iter().map(scalar::Statistics::new));
            statistics.iter_mut().zip(rows.columns()).for_each(|(statistics, column)| statistics.add(column));
            DataFile { path: "a.parquet".into(), partition, bytes: 1, rows: rows.num_rows() as i64, statistics }
        };
        scalar::split(rows, layout).expect("the rows have the layout").into_iter().map(file).collect()
    }
}

#[path = "../../../connectors/objects/src/shape"]
pub(crate) mod shape {
    mod uuids;

    pub(crate) use self::uuids::{UUID, uuid_mark};

    pub(crate) struct Shape {
        pub(crate) fields: arrow_schema::Fields,
    }

    /// The targets choose no types for their fields.
    pub(crate) enum Chosen {}

    impl Chosen {
        pub(crate) fn of(_: &arrow_schema::Field) -> Option<Chosen> {
            None
        }
    }

    pub(crate) fn new_column(field: &arrow_schema::Field) -> arrow_schema::Field {
        field.clone()
    }
}

pub(crate) mod files {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::path::{Path, PathBuf};

    use millpond_connector::Result;
    use millpond_connector::files::Finished;

    #[derive(Default)]
    pub(crate) struct ObjectFiles(pub(crate) RefCell<BTreeMap<PathBuf, Vec<u8>>>);

    impl ObjectFiles {
        pub(crate) fn read(&self, path: impl AsRef<Path>) -> Result<Option<Vec<u8>>> {
            Ok(self.0.borrow().get(path.as_ref()).cloned())
        }

        pub(crate) fn write_once(&self, path: &Path, content: &[u8]) -> Result<Finished> {
            assert!(self.0.borrow_mut().insert(path.into(), content.into()).is_none(), "{path:?} is written twice");
            Ok(Finished::Created)
        }
    }
}
