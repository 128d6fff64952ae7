//! The requests that a Python program asks, and their answers.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond::source::{self, Asker};
use millpond::{Datum, Error, ErrorKind, Graph, Result};
use pyo3::prelude::*;

use crate::arguments::{Arguments, unknown};
use crate::convert::Encoder;
use crate::function::raised;
use crate::gil::DroppedDetached;
use crate::graph::Records;

use crate::state::Get;

type Connection = Option<(Asker<Datum, Datum>, Option<source::Through<(String, Datum)>>)>;

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Requests(DroppedDetached<Mutex<Connection>>);

/// Returns the pairs of id and request.
pub(crate) fn add<'g>(graph: &Graph<'g>, name: &str, arguments: &Arguments<'_>) -> Result<Records<'g>> {
    let (asker, source) = source::requests(arguments.duration("id_retention")?);
    let asker = crate::migrations::add_to_asker(asker, arguments)?;
    let requests = arguments.get::<Bound<'_, Requests>>("channel")?;
    let pairs = match arguments.part("through")? {
        None => {
            *requests.get().lock() = Some((asker, None));
            graph.source(name, source)
        }
        Some(topic) => {
            let topic = crate::connection::topic(&topic)?;
            let through = requests.get().lock().get_or_insert_with(|| (asker, Some(source.through(topic)))).1.clone();
            graph.source(name, through.ok_or_else(|| unknown("through"))?)
        }
    };
    // Unlike `map`, this lets `event_time` follow.
    Ok(pairs.try_map_chunks(|chunk| {
        Ok::<_, Error>(chunk.iter().map(|(id, request)| Datum::pair(&Datum::from(&**id), request)).collect())
    }))
}

/// `source` is the node of the requests.
pub(crate) fn answer(records: Records<'_>, source: &Arguments<'_>) -> Result<()> {
    let requests = source.part("source")?.ok_or_else(|| unknown("source"))?.get::<Bound<'_, Requests>>("channel")?;
    let (asker, ..) = requests.get().lock().clone().ok_or_else(|| unknown("answer"))?;
    let with_id = |record: Datum| {
        record.as_pair().and_then(|(id, answer)| Some((id.as_str()?.to_owned(), answer))).ok_or_else(|| {
            Error::new(
                ErrorKind::Program,
                "answer() needs tuples of the id of a request, which is a str, and its answer",
            )
        })
    };
    records.try_map(with_id).answer(&source.text("name")?, &asker);
    Ok(())
}

impl Requests {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[pymethods]
impl Requests {
    #[new]
    fn new() -> Self {
        Requests(DroppedDetached::new(Mutex::default()))
    }

    fn disconnect(&self, py: Python<'_>) {
        let connection = self.lock().take();
        py.detach(|| drop(connection));
    }

    fn ask(&self, id: &str, request: &Bound<'_, PyAny>, timeout_ms: Option<u64>) -> PyResult<Get> {
        let py = request.py();
        let not_started =
            || Error::configuration("nothing reads these requests: pass them to source(), and call start() first");
        let asker = self.lock().as_ref().map(|(asker, _)| asker.clone());
        let asker = asker.ok_or_else(|| raised(py, &not_started()))?;
        let request = Encoder::default().datum(request)?;
        Ok(Get::new(Box::pin(asker.ask(id, request, timeout_ms.map_or(Duration::MAX, Duration::from_millis)))))
    }
}
