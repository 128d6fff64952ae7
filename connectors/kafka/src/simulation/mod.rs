//! Model of a Kafka cluster for simulations. The sink's real code runs on it in one thread, with lost, late and
//! duplicate requests, delayed markers and transaction timeouts. Internal to our tests, which also check the model
//! against a real broker.

mod broker;
mod cluster;
mod producer;
mod reader;
mod script;

pub use broker::Generation;
pub use cluster::{Fate, Fates, ModelCluster};
pub use script::{Side, play};
