//! Hands the engine's log to a Python thread. A slow handler there must not hold up a commit, so records wait in a bounded queue.

use std::fmt::{self, Write};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use millpond::extend::printable;
use pyo3::prelude::*;
use tracing::field::{Field, Visit};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// Maximum number of waiting records. The second half is for warnings and errors.
const QUEUE_RECORDS: usize = 8192;
const WARNING: u8 = 30;

/// Python's number of the level, the module, and the text.
type Record = (u8, &'static str, String);

static LEVEL: AtomicU8 = AtomicU8::new(WARNING);
static DROPPED: AtomicU64 = AtomicU64::new(0);
static QUEUE: LazyLock<(Sender<Record>, Receiver<Record>)> = LazyLock::new(|| {
    // This library has its own copy of `tracing`, so nothing else can have set one.
    let _ = tracing::subscriber::set_global_default(tracing_subscriber::registry().with(ToPython));
    crossbeam_channel::bounded(QUEUE_RECORDS)
});

struct ToPython;

fn number(level: Level) -> u8 {
    match level {
        Level::ERROR => 40,
        Level::WARN => WARNING,
        Level::INFO => 20,
        Level::DEBUG => 10,
        Level::TRACE => 5,
    }
}

impl<S: Subscriber> Layer<S> for ToPython {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if metadata.is_event() { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        number(*metadata.level()) >= LEVEL.load(Ordering::Relaxed)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (level, queue, mut text) = (number(*event.metadata().level()), &QUEUE.0, Text::default());
        event.record(&mut text);
        let text = printable::lines(text.message + &text.fields);
        let has_room = level >= WARNING || queue.len() < QUEUE_RECORDS / 2;
        if !has_room || queue.try_send((level, event.metadata().target(), text)).is_err() {
            DROPPED.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

/// Sets the lowest level that reaches the queue.
#[pyfunction]
pub(crate) fn set_log_level(level: u8) {
    LazyLock::force(&QUEUE);
    LEVEL.store(level, Ordering::Relaxed);
}

/// Ends the wait in [`next_log_record`] with a record of a level that Python drops.
#[pyfunction]
pub(crate) fn wake_log_reader() {
    let _ = QUEUE.0.try_send((0, "millpond", String::new()));
}

/// Returns the next record, or `None` if there is none in time.
#[pyfunction]
pub(crate) fn next_log_record(py: Python<'_>, timeout_ms: u64) -> Option<Record> {
    let dropped = if QUEUE.1.is_empty() { DROPPED.swap(0, Ordering::Relaxed) } else { 0 };
    match dropped {
        0 => py.detach(|| QUEUE.1.recv_timeout(Duration::from_millis(timeout_ms)).ok()),
        _ => Some((
            WARNING,
            "millpond",
            format!("{dropped} log records were dropped, because the handlers are too slow"),
        )),
    }
}
