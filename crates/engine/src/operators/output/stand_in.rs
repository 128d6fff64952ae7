//! A sink that exists only to be replaced by that of a test.

use millpond_connector::sink::{Cursor, Guarantee, Records, Sink, SinkStart, SourcePositions};
use millpond_connector::{BatchTime, Error, Result};

pub(crate) struct StandIn;

fn not_replaced<T>() -> Result<T> {
    Err(Error::configuration("a test that replaces the sources must replace the sinks too"))
}

impl Sink for StandIn {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }
    fn describe(&self) -> String {
        "the output of a test".into()
    }
    fn read_cursor(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        not_replaced()
    }
    fn fence(&mut self, _: &SinkStart) -> Result<Option<Cursor>> {
        not_replaced()
    }
    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        not_replaced()
    }
    fn write(&mut self, _: BatchTime, _: Records) -> Result<()> {
        not_replaced()
    }
    fn prepare(&mut self, _: &Cursor) -> Result<()> {
        not_replaced()
    }
    fn commit(&mut self) -> Result<()> {
        not_replaced()
    }
    fn abort(&mut self) -> Result<()> {
        not_replaced()
    }
}
