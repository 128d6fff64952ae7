//! A table of either format, and a sink that a test calls as the engine does.

use std::path::PathBuf;
use std::time::Duration;

use millpond::cluster_storage::Task;
use millpond::objects::{ObjectFiles, ObjectSink, Parquet};
use millpond::sink::{Cursor, Encode, Records, Sink, SinkStart};
use millpond::{BatchTime, Result};
use millpond_chaos::broker::unique_name;
use millpond_chaos::{IcebergCatalog, LIMIT, S3Server, TableReaders, wait_until};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tempfile::TempDir;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) id: u64,
    pub(crate) shop: String,
}

pub(crate) fn order(id: u64) -> Order {
    Order { id, shop: format!("shop-{}", id % 2) }
}

/// Returns the sorted ids of the orders that a judge has printed.
pub(crate) fn ids_in(lines: &str) -> Vec<u64> {
    let id = |line: &str| {
        let (id, shop) = line.split_once(' ').unwrap();
        assert_eq!(shop, order(id.parse().unwrap()).shop, "order {id}");
        id.parse().unwrap()
    };
    let mut ids: Vec<u64> = lines.lines().map(id).collect();
    ids.sort_unstable();
    ids
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Table {
    /// Judges read the directory, in which the S3 server keeps the objects.
    Delta {
        url: String,
        settings: Vec<(String, String)>,
        directory: PathBuf,
    },
    Iceberg {
        catalog: String,
        name: String,
    },
}

/// Returns sink and encoder for a table, with further settings. By default, each batch is a commit of the table.
macro_rules! sink {
    ($table:expr $(, $setting:ident($($value:expr),*))*) => {{
        use millpond::prelude::*;
        use millpond::sink::EncodedSink;
        match $table.clone() {
            Table::Iceberg { catalog, name } => {
                IcebergSink::to(catalog, name).commit_interval(Duration::ZERO)$(.$setting($($value),*))*.into_parts()
            }
            delta => {
                let sink = DeltaSink::to(delta.files()).compaction_files(3);
                sink.commit_interval(Duration::ZERO)$(.$setting($($value),*))*.into_parts()
            }
        }
    }};
}
pub(crate) use sink;

/// A commit interval that does not pass.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);

impl Table {
    pub(crate) fn delta_on_s3() -> Table {
        let server = S3Server::shared();
        let path = format!("{}/orders", server.create_bucket().unwrap());
        let settings = server.settings().map(|(key, value)| (key.to_owned(), value)).into();
        Table::Delta { url: format!("s3://{path}"), settings, directory: server.directory().join(path) }
    }

    /// A table on the disk, which other programs may change. It is deleted with the server's directory.
    pub(crate) fn delta() -> Table {
        let directory = S3Server::shared().directory().with_file_name(unique_name("orders"));
        Table::Delta { url: format!("file://{}", directory.display()), settings: Vec::new(), directory }
    }

    pub(crate) fn iceberg() -> Table {
        Table::Iceberg { catalog: IcebergCatalog::shared().url(), name: unique_name("shop.orders") }
    }

    pub(crate) fn both() -> [Table; 2] {
        [Table::delta(), Table::iceberg()]
    }

    pub(crate) fn files(&self) -> ObjectFiles {
        let Table::Delta { url, settings, .. } = self else { panic!("{self:?} is no Delta table") };
        settings.iter().fold(ObjectFiles::at(url), |files, (key, value)| files.setting(key, value))
    }

    /// Runs code with the functions of `judges.py`.
    #[track_caller]
    pub(crate) fn python(&self, code: &str) -> String {
        let names = match self {
            Table::Delta { directory, .. } => json!([directory, "", ""]),
            Table::Iceberg { catalog, name } => json!(["", catalog, name]),
        };
        let program = format!("{}\nDELTA, CATALOG, NAME = {names}\n{code}", include_str!("judges.py"));
        match TableReaders::shared().python(&program) {
            Ok(printed) => printed.trim().to_owned(),
            Err(error) => panic!("{self:?}: {code}: {error}"),
        }
    }

    /// Waits until an expression of Python is true.
    pub(crate) fn wait_for(&self, condition: &str) {
        let look = || {
            std::thread::sleep(Duration::from_millis(100)); // a look is expensive
            Ok((self.python(&format!("print(bool({condition}))")) == "True").then_some(()))
        };
        wait_until(LIMIT, condition, look).unwrap();
    }

    pub(crate) fn java(&self) -> String {
        let arguments = match self {
            Table::Delta { directory, .. } => vec![directory.to_str().unwrap()],
            Table::Iceberg { catalog, name } => vec![catalog.as_str(), name],
        };
        TableReaders::shared().java(include_str!("Judge.java"), &arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    pub(crate) fn ids(&self) -> Vec<u64> {
        ids_in(&self.python("orders()"))
    }
}

/// The disk of an application, or of the owner of a task.
pub(crate) struct Machine {
    pub(crate) disk: TempDir,
    task: Option<Task>,
    epoch: u64,
}

impl Machine {
    pub(crate) fn new() -> Self {
        Machine { disk: TempDir::new().unwrap(), task: None, epoch: 0 }
    }

    pub(crate) fn owning(self, number: u32, count: u32, epoch: u64) -> Self {
        Machine { task: Some(Task { application: "shop".into(), number, count }), epoch, ..self }
    }

    pub(crate) fn start<T>(&self, (mut sink, encoder): (impl Sink, Parquet<T>)) -> Result<Started<T>> {
        self.task.iter().for_each(|task| sink.join(task));
        let start = SinkStart {
            name: "out".into(),
            application: self.task.as_ref().map_or("shop".into(), Task::id),
            deployment: [1; 16],
            run: [self.epoch as u8; 16],
            epoch: self.epoch,
            remembered: Vec::new(),
            directory: self.disk.path().join("out"),
            shared: Default::default(),
            buffer_bytes: 1 << 20,
        };
        sink.read_cursor(&start)?;
        let batch_ms = sink.fence(&start)?.map_or(0, |cursor| cursor.batch.as_ms());
        Ok(Started { sink: Box::new(sink), encoder, batch_ms })
    }

    /// Returns why a start is refused.
    pub(crate) fn refusal(&self, sink: (ObjectSink, Parquet<Order>)) -> String {
        self.start(sink).err().expect("a refusal").to_string()
    }
}

/// Dropping it commits nothing more, like a crash.
pub(crate) struct Started<T> {
    pub(crate) sink: Box<dyn Sink>,
    encoder: Parquet<T>,
    batch_ms: u64,
}

impl<T: Serialize + DeserializeOwned + 'static> Started<T> {
    /// Commits a batch, one second after the last one.
    pub(crate) fn commit(&mut self, rows: &[T]) -> Result<()> {
        self.change(rows, &[])
    }

    /// Like `commit`, and then removes some rows.
    pub(crate) fn change(&mut self, rows: &[T], removed: &[T]) -> Result<()> {
        self.batch_ms += 1000;
        let (batch, mut records) = (BatchTime::from_ms(self.batch_ms), Records::new());
        rows.iter().try_for_each(|row| self.encoder.encode(row, &mut records))?;
        records.is_removal = true;
        removed.iter().try_for_each(|row| self.encoder.encode(row, &mut records))?;
        self.sink.begin(batch, &[])?;
        self.sink.write(batch, records)?;
        self.sink.prepare(&Cursor { deployment: [1; 16], run: [0; 16], batch, plans: 0, digest: 0, records: 0 })?;
        self.sink.commit()
    }
}

impl Started<Order> {
    /// Commits a batch for each order.
    pub(crate) fn commit_each(&mut self, ids: std::ops::Range<u64>) {
        ids.for_each(|id| self.commit(&[order(id)]).unwrap());
    }
}

#[track_caller]
pub(crate) fn assert_says(message: impl ToString, part: &str) {
    assert!(message.to_string().contains(part), "`{part}` is not in: {}", message.to_string());
}
