//! Connects the futures of the engine with those of asyncio.

use std::pin::Pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_core::Stream;
use millpond::{BatchTime, Datum, Lagged};
use pyo3::prelude::*;
use pyo3::types::PyList;
use tokio::runtime::Handle;

use crate::convert;
use crate::function::raised;
use crate::gil::{DroppedDetached, attach};

/// Maximum number of records that one poll of a subscription returns.
const RECORDS: usize = 256;

/// Its thread waits for the interpreter, so that the driver of a context never has to.
pub(crate) static RUNTIME: LazyLock<Handle> = LazyLock::new(|| {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs no resource of the system");
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("millpond-futures".into());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>())).expect("the system has room for a thread");
    handle
});

/// Calls a Python function without arguments.
struct Callback(Py<PyAny>);

impl Wake for Callback {
    fn wake(self: Arc<Self>) {
        // It fails only if its event loop or the interpreter has closed.
        RUNTIME.spawn(async move { attach(move |py| Ok(self.0.call0(py).is_ok())) });
    }
}

pub(crate) fn waker(function: Py<PyAny>) -> Waker {
    Arc::new(Callback(function)).into()
}

/// Returns the result of a future. Otherwise `wake` is called when there may be one.
pub(crate) fn poll_once<T>(
    future: Pin<&mut (impl Future<Output = millpond::Result<T>> + ?Sized)>,
    wake: Py<PyAny>,
) -> millpond::Result<Option<T>> {
    match future.poll(&mut Context::from_waker(&waker(wake))) {
        Poll::Ready(result) => result.map(Some),
        Poll::Pending => Ok(None),
    }
}

/// The wait for a commit.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Commit(pub(crate) Mutex<millpond::Pending<BatchTime>>);

#[pymethods]
impl Commit {
    /// Returns the batch time. Otherwise `wake` is called when there is one.
    fn poll(&self, py: Python<'_>, wake: Py<PyAny>) -> PyResult<Option<u64>> {
        let batch = poll_once(Pin::new(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)), wake);
        batch.map(|batch| batch.map(BatchTime::as_ms)).map_err(|error| raised(py, &error))
    }
}

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Feed(pub(crate) millpond::Feed<Datum>);

#[pymethods]
impl Feed {
    #[new]
    fn new(capacity: usize) -> Self {
        Feed(millpond::Feed::new(capacity))
    }

    fn subscribe(&self) -> Subscription {
        Subscription(DroppedDetached::new(Mutex::new(self.0.subscribe())))
    }
}

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Subscription(DroppedDetached<Mutex<millpond::Subscription<Datum>>>);

#[pymethods]
impl Subscription {
    /// Returns some records, and how many were missed after them. Both are empty at the end. Otherwise `wake` is called later.
    fn poll<'py>(&self, py: Python<'py>, wake: Py<PyAny>) -> PyResult<Option<(Bound<'py, PyList>, u64)>> {
        let polled = py.detach(|| {
            let (waker, mut records) = (waker(wake), Vec::new());
            let mut subscription = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            while records.len() < RECORDS {
                match Pin::new(&mut *subscription).poll_next(&mut Context::from_waker(&waker)) {
                    Poll::Ready(Some(Ok(record))) => records.push(record),
                    Poll::Ready(Some(Err(Lagged(missed)))) => return Some((records, missed)),
                    Poll::Pending if records.is_empty() => return None,
                    Poll::Ready(None) | Poll::Pending => break,
                }
            }
            Some((records, 0))
        });
        polled.map(|(records, missed)| Ok((convert::list(py, records)?, missed))).transpose()
    }
}
