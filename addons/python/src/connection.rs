//! Connections to Kafka. Each is built once, so that all its sources, sinks and tasks share their tokens.

use std::path::PathBuf;
use std::time::Duration;

use millpond::kafka::{KafkaConnection, KafkaTopic, Token};
use millpond::{Error, ErrorKind, Result};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::arguments::Arguments;
use crate::function::raised;
use crate::gil::{DroppedDetached, attach};

pyo3::import_exception!(millpond.errors, RetryError);

#[pyclass(frozen, module = "millpond._millpond")]
pub(crate) struct Connection(DroppedDetached<KafkaConnection>);

#[pymethods]
impl Connection {
    #[new]
    fn new(py: Python<'_>, arguments: Bound<'_, PyDict>) -> PyResult<Self> {
        build(&Arguments(arguments)).map(DroppedDetached::new).map(Connection).map_err(|error| raised(py, &error))
    }

    fn property(&self, key: &str) -> Option<&str> {
        self.0.property(key)
    }
}

fn build(arguments: &Arguments<'_>) -> Result<KafkaConnection> {
    let file = arguments.optional::<PathBuf>("properties")?.map(KafkaConnection::from_properties);
    let kafka = arguments.set_settings(file.unwrap_or(Ok(KafkaConnection::to("")))?, KafkaConnection::setting)?;
    let own = arguments.get::<Vec<(String, String)>>("own_topic_settings")?;
    let kafka = own.into_iter().fold(kafka, |kafka, (key, value)| kafka.own_topic_setting(key, value));
    let kafka = arguments.set(kafka, "own_topic_replicas", KafkaConnection::own_topic_replicas)?;
    arguments.set(kafka, "tokens", |kafka, function: Py<PyAny>| kafka.tokens(move || token(&function)))
}

fn token(function: &Py<PyAny>) -> Result<Token> {
    attach(|py| match function.bind(py).call0().and_then(|token| token.extract::<(String, u64)>()) {
        Ok((value, ms)) => Ok(Token::new(value, Duration::from_millis(ms))),
        Err(error) if error.is_instance_of::<RetryError>(py) => Err(Error::new(ErrorKind::Retry, error.to_string())),
        Err(error) => Err(Error::new(ErrorKind::Program, error.to_string())),
    })
}

/// Returns the argument `brokers`, which is an address or a `KafkaConnection`.
pub(crate) fn of(arguments: &Arguments<'_>) -> Result<KafkaConnection> {
    let native = arguments.get::<Bound<'_, PyAny>>("brokers")?.getattr("_native").ok();
    match native.and_then(|native| native.cast_into::<Connection>().ok()) {
        Some(native) => Ok(native.get().0.clone()),
        None => arguments.text("brokers").map(KafkaConnection::to),
    }
}

/// Returns the topic through which a source reaches the tasks of a cluster.
pub(crate) fn topic(arguments: &Arguments<'_>) -> Result<KafkaTopic> {
    let topic = arguments.set_settings(of(arguments)?.topic(arguments.text("topic")?), KafkaTopic::setting)?;
    arguments.set_duration(topic, "broker_timeout", KafkaTopic::broker_timeout)
}
