//! A sink that is written in Python: see `millpond.own_sink`. Its one write is a compare-and-set, which serves as the fence too.

use std::fmt;
use std::time::{Duration, Instant};

use millpond::sink::{Cursor, Guarantee, Records, Sink, SinkCapabilities, SinkStart, SourcePositions};
use millpond::{BatchTime, Datum, Error, ErrorKind, Result};
use pyo3::prelude::*;

use crate::arguments::Arguments;
use crate::convert;
use crate::function::{Connector, Function};
use millpond::extend::Backoff;
use millpond::sink::GivenUp;

const VERSION: u32 = 1;
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// What Python knows as the cursor: `VERSION:EPOCH:FENCES:HEX`.
#[derive(Clone, Default, PartialEq)]
struct Mark {
    epoch: u64,
    /// Each fence raises it, so that no earlier write can succeed.
    fences: u64,
    cursor: Option<Cursor>,
}

impl Mark {
    fn parse(text: &str) -> Result<Self> {
        let damaged =
            || Error::new(ErrorKind::Restore, format!("read_cursor() has returned `{text:.60}`, which is no cursor"));
        let parts: Vec<_> = text.split(':').collect();
        match (parts[0].parse(), &parts[1..]) {
            (Ok(VERSION), [epoch, fences, hex]) => {
                let byte = |at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
                let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>().ok_or_else(damaged)?;
                let (epoch, fences) = epoch.parse().ok().zip(fences.parse().ok()).ok_or_else(damaged)?;
                Ok(Mark { epoch, fences, cursor: (!bytes.is_empty()).then(|| Cursor::decode(&bytes)).transpose()? })
            }
            (Ok(version), [_, ..]) if version > VERSION => {
                Err(Error::newer_format("the cursor", format!("version {version}")))
            }
            _ => Err(damaged()),
        }
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VERSION}:{}:{}:", self.epoch, self.fences)?;
        self.cursor.iter().flat_map(Cursor::encode).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

pub(crate) struct OwnSink {
    open: Function,
    store: Option<Connector>,
    server_timeout: Duration,
    has_time_limit: bool,
    key: String,
    is_shared: bool,
    stored: Mark,
    prepared: Option<Cursor>,
    output: Vec<Records>,
}

impl OwnSink {
    pub(crate) fn new(options: &Arguments<'_>) -> Result<Self> {
        Ok(OwnSink {
            open: options.function("open")?,
            store: None,
            server_timeout: options.duration("server_timeout")?,
            has_time_limit: options.flag("has_time_limit")?,
            key: String::new(),
            is_shared: false,
            stored: Mark::default(),
            prepared: None,
            output: Vec::new(),
        })
    }

    fn call<R>(&mut self, call: impl FnOnce(&Bound<'_, PyAny>, &str) -> PyResult<R>) -> Result<R> {
        let store = self.store.take().map_or_else(|| Connector::open(&self.open), Ok)?;
        self.store.insert(store).call(|store| call(store, &self.key))
    }

    fn read(&mut self) -> Result<Option<Mark>> {
        let text: Option<String> = self.call(|store, key| store.call_method1("read_cursor", (key,))?.extract())?;
        text.as_deref().map(Mark::parse).transpose()
    }

    /// Returns whether `previous` was still stored.
    fn replace(&mut self, previous: Option<&Mark>, next: &Mark, output: &[Records]) -> Result<bool> {
        let records =
            output.iter().flat_map(Records::iter).map(|one| Datum::from_bytes(one.value().unwrap_or_default()));
        self.call(|store, key| {
            let fields = (key, previous.map(Mark::to_string), next.to_string(), convert::list(store.py(), records)?);
            store.call_method1("commit", fields)?.extract()
        })
    }

    /// Also tries the store, so that its usual mistakes show before it gets a record.
    fn try_fence(&mut self, start: &SinkStart) -> Result<Mark> {
        let previous = self.read()?;
        let Mark { epoch, fences, cursor } = previous.clone().unwrap_or_default();
        start.check_epoch(epoch)?;
        let next = Mark { epoch: epoch.max(start.epoch), fences: fences.wrapping_add(1), cursor };
        let is_stored = self.replace(previous.as_ref(), &next, &[])?;
        // Only another connection shows that the transaction was committed.
        self.store = None;
        if self.read()? == previous {
            return Err(Error::configuration(
                "read_cursor() does not return the cursor that commit() was given. Store transaction.cursor under transaction.key, \
                 also if there are no records, and commit",
            ));
        }
        if !is_stored {
            return Err(Error::new(ErrorKind::Retry, "another process has changed the cursor"));
        }
        if self.replace(Some(&previous.unwrap_or_default()), &next, &[])? {
            return Err(Error::configuration(
                "commit() has returned True although the stored cursor was not transaction.previous, so two processes could \
                 write the same batch. Compare them, and return False if they differ",
            ));
        }
        Ok(next)
    }

    fn patiently<R>(&mut self, start: &SinkStart, attempt: impl Fn(&mut Self) -> Result<R>) -> Result<R> {
        (self.key, self.is_shared) = (format!("{}/{}", start.application, start.name), start.epoch > 0);
        let (since, mut pause) = (Instant::now(), FIRST_PAUSE);
        let (limit, given_up) = (self.server_timeout, start.shared.get::<GivenUp>());
        let waits = || since.elapsed() < limit && given_up.0.get().is_none();
        loop {
            match attempt(self) {
                Err(error) if error.kind() == ErrorKind::Retry && waits() => {
                    tracing::warn!(target: "millpond", "sink `{}` tries again: {error}", start.name);
                    millpond::source::server_waits::tries_again(&error);
                    std::thread::sleep(pause);
                    pause = Backoff(pause, LONGEST_PAUSE).pause(1);
                }
                outcome => return outcome,
            }
        }
    }
}

impl Sink for OwnSink {
    fn guarantee(&self) -> Guarantee {
        Guarantee::Transactional
    }

    fn capabilities(&self) -> SinkCapabilities {
        SinkCapabilities { has_time_limit: self.has_time_limit, checks_in_commit: true, ..SinkCapabilities::default() }
    }

    fn describe(&self) -> String {
        "a TransactionalSink".into()
    }

    fn read_cursor(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        let mark = self.patiently(start, Self::read)?;
        // Another thread may make the next call, which some connections do not allow.
        self.store = None;
        Ok(mark.and_then(|mark| mark.cursor))
    }

    fn fence(&mut self, start: &SinkStart) -> Result<Option<Cursor>> {
        self.stored = self.patiently(start, |sink| sink.try_fence(start))?;
        Ok(self.stored.cursor.clone())
    }

    fn begin(&mut self, _: BatchTime, _: &[SourcePositions]) -> Result<()> {
        self.abort()
    }

    fn write(&mut self, _: BatchTime, records: Records) -> Result<()> {
        self.output.push(records);
        Ok(())
    }

    fn prepare(&mut self, cursor: &Cursor) -> Result<()> {
        self.prepared = Some(cursor.clone());
        Ok(())
    }

    fn commit(&mut self) -> Result<()> {
        let (previous, output) = (self.stored.clone(), std::mem::take(&mut self.output));
        let next = Mark { cursor: self.prepared.take(), ..previous };
        if !self.replace(Some(&previous), &next, &output)? {
            let kind = if self.is_shared { ErrorKind::Retry } else { ErrorKind::TakenOver };
            return Err(Error::new(
                kind,
                format!("commit() has returned False: another process has taken over `{}`", self.key),
            ));
        }
        self.stored = next;
        Ok(())
    }

    fn abort(&mut self) -> Result<()> {
        self.output.clear();
        Ok(())
    }

    fn close(&mut self) {
        self.store = None;
    }
}
