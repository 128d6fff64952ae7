//! Kafka's jars, from Maven Central.

use std::path::PathBuf;

use super::Result;
use crate::install::{Jars, cache_directory};

/// The version of Apache Kafka that this crate runs.
pub const KAFKA_VERSION: &str = "4.2.2";

/// Returns the jars, downloading them if they are missing: to `$MILLPOND_KAFKA_HOME` if it is set, otherwise to
/// `millpond/kafka/VERSION` in the user's cache directory.
pub(crate) fn fetch() -> Result<Jars> {
    let home = std::env::var_os("MILLPOND_KAFKA_HOME").filter(|home| !home.is_empty()).map(PathBuf::from);
    let home = home.unwrap_or_else(|| cache_directory().join("kafka").join(KAFKA_VERSION));
    let pom = include_str!("pom.xml").replace("@KAFKA_VERSION@", KAFKA_VERSION);
    Jars::fetch(home, &format!("Kafka {KAFKA_VERSION}"), &pom)
}
