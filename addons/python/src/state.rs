//! Reads the committed state of a running application.

use std::pin::Pin;
use std::sync::{Mutex, PoisonError};

use millpond::collections::{Collection, CollectionSize, List};
use millpond::rdd::Value;
use millpond::state::LiveState;
use millpond::{Datum, Result};
use pyo3::prelude::*;
use pyo3::types::PyList;

use crate::collections::{Entries, HashedPairs, SortedPairs, lend};
use crate::convert::{self, Encoder};
use crate::entities::AnyEntity;
use crate::function::{Function, detached};
use crate::futures::poll_once;
use crate::gil::DroppedDetached;
use crate::graph;
use crate::keys::{KeyType, with_key_type};

/// The state of an operator, without its types.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct State(DroppedDetached<Box<dyn Read>>);

type Answer = Pin<Box<dyn Future<Output = Result<Datum>> + Send>>;

/// The wait for the state of a key.
#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Get(DroppedDetached<Mutex<Answer>>);

impl Get {
    pub(crate) fn new(answer: Answer) -> Self {
        Get(DroppedDetached::new(Mutex::new(answer)))
    }
}

#[pymethods]
impl Get {
    /// Returns a list with the state. Otherwise `wake` is called later.
    fn poll<'py>(&self, py: Python<'py>, wake: Py<PyAny>) -> PyResult<Option<Bound<'py, PyList>>> {
        let state = detached(py, || poll_once(self.0.lock().unwrap_or_else(PoisonError::into_inner).as_mut(), wake))?;
        state.map(|state| convert::list(py, vec![state])).transpose()
    }
}

trait Read: std::any::Any + Send + Sync {
    fn get(&self, keys: Vec<Datum>) -> Result<Vec<Datum>>;

    fn ask(&self, key: Datum) -> Answer;
    fn owner(&self, key: Datum) -> Result<Option<String>>;

    /// Passes on each key with its state.
    fn scan(&self, limit: u64, each: &mut dyn FnMut(Datum, Datum)) -> Result<()>;
}

trait StateType: Value + Sync {
    fn datum(self) -> Datum;
}

impl StateType for Datum {
    fn datum(self) -> Datum {
        self
    }
}

impl StateType for u64 {
    fn datum(self) -> Datum {
        graph::count(self)
    }
}

impl StateType for CollectionSize {
    fn datum(self) -> Datum {
        graph::count(self.entries)
    }
}

fn or_none(state: Option<impl StateType>) -> Datum {
    state.map(StateType::datum).unwrap_or_default()
}

impl<K: KeyType + Sync, S: StateType> Read for LiveState<K, S> {
    fn ask(&self, key: Datum) -> Answer {
        let state = self.clone();
        Box::pin(async move { state.get_async(&K::of(key)?).await.map(or_none) })
    }

    fn get(&self, keys: Vec<Datum>) -> Result<Vec<Datum>> {
        let keys: Vec<K> = keys.into_iter().map(K::of).collect::<Result<_>>()?;
        Ok(self.get_many(&keys)?.into_inner().into_iter().map(or_none).collect())
    }

    fn owner(&self, key: Datum) -> Result<Option<String>> {
        self.owner_of(&K::of(key)?)
    }

    fn scan(&self, limit: u64, each: &mut dyn FnMut(Datum, Datum)) -> Result<()> {
        let scanned = LiveState::scan(self).limit(limit).for_each(|key, state| {
            each(key.datum(), state.datum());
            Ok(())
        });
        scanned.map(drop)
    }
}

impl State {
    pub(crate) fn of(running: &millpond::Running, name: &str, key_type: &str, is_count: bool) -> Result<State> {
        if key_type == "collection" {
            return State::typed::<Datum, CollectionSize>(running, name);
        }
        with_key_type!(key_type, K => match is_count {
            true => State::typed::<K, u64>(running, name),
            false => State::typed::<K, Datum>(running, name),
        })
    }

    fn lend<C: Collection + Entries>(&self, key: &Datum, function: Function) -> Result<Datum> {
        self.of_type::<CollectionSize>()?.read(key, move |collection: &mut C| lend(collection, &function, &[]))?
    }

    fn lend_entity(&self, key: &Datum, function: Function) -> Result<Datum> {
        let read = move |entity: &mut AnyEntity| {
            let value = std::mem::take(&mut entity.value);
            lend(entity, &function, &[("", &value)])
        };
        self.of_type::<Datum>()?.read(key, read)?
    }

    fn of_type<S: StateType>(&self) -> Result<&LiveState<Datum, S>> {
        (&**self.0 as &dyn std::any::Any).downcast_ref().ok_or_else(|| crate::arguments::unknown("read"))
    }

    fn typed<K: KeyType + Sync, S: StateType>(running: &millpond::Running, name: &str) -> Result<State> {
        Ok(State(DroppedDetached::new(Box::new(running.state::<K, S>(name)?))))
    }
}

#[pymethods]
impl State {
    fn owner_of(&self, key: Bound<'_, PyAny>) -> PyResult<Option<String>> {
        let datum = Encoder::default().datum(&key)?;
        detached(key.py(), || self.0.owner(datum))
    }

    fn get_many<'py>(&self, py: Python<'py>, keys: Vec<Bound<'py, PyAny>>) -> PyResult<Bound<'py, PyList>> {
        let mut encoder = Encoder::default();
        let keys = keys.iter().map(|key| encoder.datum(key)).collect::<PyResult<_>>()?;
        convert::list(py, detached(py, || self.0.get(keys))?)
    }

    fn ask(&self, key: Bound<'_, PyAny>) -> PyResult<Get> {
        Ok(Get::new(self.0.ask(Encoder::default().datum(&key)?)))
    }

    fn read(&self, py: Python<'_>, kind: &str, key: Bound<'_, PyAny>, function: Py<PyAny>) -> PyResult<()> {
        let lend = match kind {
            "Map" => State::lend::<HashedPairs>,
            "SortedMap" => State::lend::<SortedPairs>,
            "Entity" => State::lend_entity,
            _ => State::lend::<List<Datum>>,
        };
        let key = Encoder::default().datum(&key)?;
        detached(py, || lend(self, &key, Function::new(function))).map(drop)
    }

    fn items<'py>(&self, py: Python<'py>, limit: u64) -> PyResult<Bound<'py, PyList>> {
        let mut items = Vec::new();
        detached(py, || self.0.scan(limit, &mut |key, state| items.push(Datum::pair(&key, &state))))?;
        convert::list(py, items)
    }
}
