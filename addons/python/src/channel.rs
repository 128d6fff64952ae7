//! The source of the records that a Python program pushes.

use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond::source::{self, ChannelSource, Pusher};
use millpond::{Datum, Error, Graph, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::convert::Encoder;
use crate::function::{detached, raised};
use crate::futures::poll_once;
use crate::gil::DroppedDetached;
use crate::graph::Records;

/// Takes records from the program itself. Each start connects it anew.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Channel(DroppedDetached<Mutex<Option<Connection>>>);

struct Connection {
    pusher: Pusher<Datum>,
    /// The tasks of a cluster share one.
    through: Option<source::Through<Datum>>,
}

/// Adds the source of a node, if that is a channel.
pub(crate) fn add<'g>(graph: &Graph<'g>, node: &Arguments<'_>) -> Result<Option<Records<'g>>> {
    let (name, arguments) = (node.text("name")?, node.part("source")?.ok_or_else(|| unknown("source"))?);
    if arguments.flag("is_answered")? {
        return crate::requests::add(graph, &name, &arguments).map(Some);
    }
    let Some(channel) = arguments.optional::<Bound<'_, Channel>>("channel")? else { return Ok(None) };
    let (pusher, source) = source::channel();
    let source = arguments.set_duration(source, "id_retention", ChannelSource::id_retention)?;
    let key_of = |record: &Datum| crate::keys::split::<Datum>(record).map(|(key, _)| key).unwrap_or_default();
    let source = arguments.set_flag(source, "order_by_key", |source| source.order_by(key_of))?;
    let Some(topic) = arguments.part("through")? else {
        *lock(&channel.get().0) = Some(Connection { pusher, through: None });
        return Ok(Some(graph.source(&name, source)));
    };
    let topic = crate::connection::topic(&topic)?;
    let connect = || Connection { pusher, through: Some(source.through(topic)) };
    let through = lock(&channel.get().0).get_or_insert_with(connect).through.clone();
    Ok(Some(graph.source(&name, through.ok_or_else(|| unknown("through"))?)))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Channel {
    fn pusher(&self) -> Option<Pusher<Datum>> {
        lock(&self.0).as_ref().map(|connection| connection.pusher.clone())
    }
}

#[pymethods]
impl Channel {
    #[new]
    fn new() -> Self {
        Channel(DroppedDetached::new(Mutex::default()))
    }

    /// Forgets the previous run.
    fn disconnect(&self, py: Python<'_>) {
        let connection = lock(&self.0).take();
        py.detach(|| drop(connection));
    }

    /// Begins a push, and does not wait. `number` is a producer and its sequence number.
    fn push(&self, record: &Bound<'_, PyAny>, number: Option<(String, u64)>, id: Option<&str>) -> PyResult<Push> {
        let py = record.py();
        let not_started =
            || Error::configuration("nothing reads this channel: pass it to source(), and call start() first");
        let pusher = self.pusher().ok_or_else(|| raised(py, &not_started()))?;
        let record = Encoder::default().datum(record)?;
        Ok(Push(Mutex::new(Some(match (number, id) {
            (Some((producer, sequence)), _) => pusher.push_once(&producer, sequence, record),
            (None, Some(id)) => pusher.push_with_id(id, record),
            (None, None) => pusher.push(record),
        }))))
    }

    fn last_sequence(&self, producer: &str) -> Option<u64> {
        self.pusher()?.last_sequence(producer)
    }
}

/// A push that has its place in the order of its producer.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Push(Mutex<Option<source::Push<Datum>>>);

#[pymethods]
impl Push {
    /// Returns when the record is durable. Can be called once.
    fn wait(&self, py: Python<'_>) -> PyResult<()> {
        let push = lock(&self.0).take();
        detached(py, || push.ok_or_else(|| unknown("wait"))?.wait())
    }

    /// Returns true when the record is durable. Otherwise `wake` is called later.
    fn poll(&self, py: Python<'_>, wake: Py<PyAny>) -> PyResult<Option<bool>> {
        detached(py, || {
            Ok(poll_once(Pin::new(lock(&self.0).as_mut().ok_or_else(|| unknown("poll"))?), wake)?.map(|()| true))
        })
    }
}
