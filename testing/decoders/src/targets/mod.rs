//! The list of targets.

mod avro;
mod codec;
mod cursors;
mod kafka;
mod log;
mod logins;
mod manifests;
mod metadata;
mod models;
mod object_files;
mod postgres;
mod protocols;
mod registry;
mod sources;
mod tables;
mod tasks;
mod text_files;

/// A decoder, or several related ones selected by the first byte of the input.
#[derive(Clone, Copy)]
pub struct Target {
    /// Name of the target and of its directory in the corpus.
    pub name: &'static str,
    /// Runs the target with arbitrary bytes.
    pub run: fn(&[u8]),
}

/// All targets.
pub const TARGETS: &[Target] = &[
    Target { name: "log-segments", run: log::segments },
    Target { name: "log-entries", run: log::entries },
    Target { name: "state-manifest", run: manifests::state },
    Target { name: "state-tables", run: manifests::tables },
    Target { name: "engine-manifest", run: manifests::engine },
    Target { name: "cursors", run: cursors::run },
    Target { name: "codec", run: codec::run },
    Target { name: "object-files", run: object_files::run },
    Target { name: "file-source", run: sources::files },
    Target { name: "receivers", run: sources::receivers },
    Target { name: "partitioned", run: sources::partitioned },
    Target { name: "kafka", run: kafka::run },
    Target { name: "avro", run: avro::run },
    Target { name: "postgres", run: postgres::run },
    Target { name: "protocols", run: protocols::run },
    Target { name: "tables", run: tables::run },
    Target { name: "logins", run: logins::run },
    Target { name: "registry", run: registry::run },
    Target { name: "metadata", run: metadata::run },
    Target { name: "tasks", run: tasks::run },
    Target { name: "models", run: models::run },
];

/// Returns the target with this name.
///
/// # Panics
/// If there is none.
pub fn target(name: &str) -> Target {
    let known = || TARGETS.iter().map(|target| target.name).collect::<Vec<_>>().join(", ");
    *TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| panic!("no target `{name}`: {}", known()))
}
