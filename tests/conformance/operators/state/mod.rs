//! State for each key.

pub(crate) mod cases;
pub(crate) mod chunks;
pub(crate) mod crashes;
pub(crate) mod model;
pub(crate) mod settings;
pub(crate) mod timeouts;
pub(crate) mod timers;
