//! A sink that can be away, and refuses the number 13.

use millpond::sink::{Cursor, EncodedSink, Guarantee, Json, Records, Sink, SinkStart, SourcePositions, ValueOnly};
use millpond::{Error, ErrorKind};
use millpond_testkit::CollectingSink;

use super::*;

pub(super) struct Store(pub(super) CollectingSink, pub(super) Server);

impl Store {
    fn reach(&mut self) -> Result<&mut CollectingSink> {
        self.1.ask("").into_inner().map(|_| &mut self.0).map_err(|why| Error::new(ErrorKind::Retry, why))
    }
}

impl EncodedSink<Pair, ValueOnly> for Store {
    type Sink = Self;
    type Encoder = Json;

    fn into_parts(self) -> (Self, Json) {
        (self, Json)
    }
}

impl Sink for Store {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn describe(&self) -> String {
        "a store".into()
    }

    fn join(&mut self, task: &millpond::cluster_storage::Task) {
        self.0.join(task);
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.read_cursor(start)
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.reach()?.fence(start)
    }

    fn begin(&mut self, batch: BatchTime, positions: &[SourcePositions]) -> Result<()> {
        self.0.begin(batch, positions)
    }

    fn write(&mut self, batch: BatchTime, records: Records) -> Result<()> {
        if records.iter().any(|record| record.value().unwrap().ends_with(b",13]")) {
            return Err(Error::new(ErrorKind::Program, "a check is violated"));
        }
        self.0.write(batch, records)
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.0.prepare(cursor)
    }

    fn commit(&mut self) -> Result<()> {
        self.reach()?.commit()
    }

    fn abort(&mut self) -> Result<()> {
        self.0.abort()
    }
}
