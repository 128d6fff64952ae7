//! What a program says about an operator's state, and whether stored state fits it.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::StateValue;
use crate::error::{Error, ErrorKind, Result};
use crate::schema::{Describe, Schema, TRACER, describe};
use crate::snapshot::OperatorRecord;

/// Converts the stored bytes of an older version into a value of the current type.
type Migrate<V> = Box<dyn Fn(&[u8]) -> Result<V> + Send + Sync>;

/// Describes an operator's state: its name, its kind, the schema version of its values, and migrations from older
/// versions.
///
/// ```
/// use millpond_state::OperatorSpec;
/// let plain = OperatorSpec::<u64>::new("counts", "update_state_by_key").hidden(true).declared_type(None);
/// let migrated = OperatorSpec::<i64>::new("counts", "update_state_by_key").schema(2, |old: u64| old as i64);
///
/// // Version 1 had smaller counts, and before that, another kind of operator had stored them.
/// let from_all = OperatorSpec::<i64>::new("counts", "update_state_by_key")
///     .keys::<String>()
///     .schema(3, |old: u64| old as i64)
///     .migrate_from(1, |old: u32| i64::from(old))
///     .migrate_from_kind("map_with_state", 1, |old: u32| i64::from(old));
/// ```
pub struct OperatorSpec<V> {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) version: u32,
    /// The key type, if known.
    pub(crate) keys: Option<Describe>,
    /// Whether other threads read the committed state.
    pub(crate) is_served: bool,
    /// Whether tools leave out the keys and values.
    pub(crate) is_hidden: bool,
    /// What the values are, if their structure does not show it.
    pub(crate) declared_type: Option<String>,
    /// By stored kind and version: the type that a migration reads, and its position in `conversions`. A map of the
    /// functions themselves would be compiled for each type of state.
    migrations: BTreeMap<(String, u32), (Describe, usize)>,
    conversions: Vec<Migrate<V>>,
}

impl<V: StateValue> OperatorSpec<V> {
    /// Creates a spec with schema version 1. After a restart, an operator finds its state by name.
    pub fn new(name: impl Into<String>, kind: impl Into<String>) -> Self {
        OperatorSpec {
            name: name.into(),
            kind: kind.into(),
            version: 1,
            keys: None,
            is_served: false,
            is_hidden: false,
            declared_type: None,
            migrations: BTreeMap::new(),
            conversions: Vec::new(),
        }
    }

    /// Keeps a view of the committed state for [`read_served`](crate::Operator::read_served).
    #[must_use]
    pub fn served(mut self, is_served: bool) -> Self {
        self.is_served = is_served;
        self
    }

    /// Notes in every checkpoint that tools must not show the keys and values.
    #[must_use]
    pub fn hidden(mut self, is_hidden: bool) -> Self {
        self.is_hidden = is_hidden;
        self
    }

    /// Records a description of the values, for a type such as `Datum` whose structure says nothing about them. Opening the operator
    /// fails if the stored state has another description under the same schema version.
    #[must_use]
    pub fn declared_type(mut self, description: Option<String>) -> Self {
        self.declared_type = description;
        self
    }

    /// Records the key type in every checkpoint. Opening the operator fails if the stored keys have another type.
    #[must_use]
    pub fn keys<K: DeserializeOwned>(mut self) -> Self {
        self.keys = Some(describe::<K>);
        self
    }

    /// Sets the schema version, and how to convert a value of the previous version. All values are migrated once, when
    /// the operator is opened from a snapshot with an older version.
    #[must_use]
    pub fn schema<Old: StateValue>(mut self, version: u32, migrate: impl Fn(Old) -> V + Send + Sync + 'static) -> Self {
        self.version = version;
        self.migrate_from(version.saturating_sub(1), migrate)
    }

    /// Sets how to convert a value of a specific older version.
    #[must_use]
    pub fn migrate_from<Old: StateValue>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> V + Send + Sync + 'static,
    ) -> Self {
        let kind = self.kind.clone();
        self.migrate_from_kind(kind, version, migrate)
    }

    /// Like [`migrate_from`](Self::migrate_from), for state that an operator of another kind has stored under this
    /// name. The version may be the current one.
    #[must_use]
    pub fn migrate_from_kind<Old: StateValue>(
        mut self,
        kind: impl Into<String>,
        version: u32,
        migrate: impl Fn(Old) -> V + Send + Sync + 'static,
    ) -> Self {
        let migrate: Migrate<V> =
            Box::new(move |payload| Ok(migrate(millpond_connector::codec::decode::<Old>(payload)?)));
        self.migrations.insert((kind.into(), version), (describe::<Old>, self.conversions.len()));
        self.conversions.push(migrate);
        self
    }

    /// Checks the spec against the stored state, and returns the migration that is needed, if any.
    pub(crate) fn check(&self, schema: &Schema, stored: Option<&OperatorRecord>) -> Result<Option<&Migrate<V>>> {
        let refuse = |message: String| Err(Error::new(ErrorKind::Mismatch, message));
        let name = &self.name;
        if name.is_empty() || name.len() > 200 {
            return refuse(format!("an operator's name must have 1 to 200 bytes, not {}: {name:.40}", name.len()));
        }
        let Some(stored) = stored else { return Ok(None) };
        let same_kind = stored.kind == self.kind;
        if !same_kind && self.migrations.keys().all(|(kind, _)| *kind != stored.kind) {
            return refuse(format!(
                "operator `{name}` is {} in this checkpoint, in the code it is {}. Give the new operator another name or go back",
                stored.kind, self.kind
            ));
        }
        if stored.schema.tracer > TRACER {
            return refuse(format!(
                "the types of operator `{name}` are described in version {}, this program reads versions up to {TRACER}: use a newer one",
                stored.schema.tracer
            ));
        }
        if let (Some(recorded), Some(describe)) = (&stored.key_shape, self.keys)
            && stored.keys > 0
            && *recorded != describe(TRACER)
        {
            return refuse(format!(
                "operator `{name}` has keys of the type {recorded} in this checkpoint, the code now has {}. Keys cannot be migrated: go \
                 back, or give the operator another name. If only names of types and fields have changed, give serde the recorded ones \
                 with `#[serde(rename = \"..\")]`",
                describe(TRACER)
            ));
        }
        let old = &stored.schema;
        if same_kind && old.version == schema.version && old.is_of(&schema.shape, describe::<V>) {
            return Ok(None);
        }
        let both = format!(
            "operator `{name}` stores {} in this checkpoint (schema {}), the code now wants {}",
            old.shape, old.version, schema.shape
        );
        if same_kind && old.version == schema.version {
            return refuse(format!("{both}. Give the operator `.schema({}, migrate)` or go back.", old.version + 1));
        }
        if old.version > schema.version {
            return refuse(format!("{both} (schema {}), which is older. Start the newer program.", schema.version));
        }
        match self.migrations.get(&(stored.kind.clone(), old.version)) {
            None => refuse(format!(
                "{both} (schema {}), and there is no migration from schema {}: add `.migrate_from({}, migrate)`.",
                schema.version, old.version, old.version
            )),
            Some((takes, position)) => {
                let shape = takes(TRACER);
                if old.is_name_only() || old.is_of(&shape, *takes) {
                    return Ok(Some(&self.conversions[*position]));
                }
                refuse(format!(
                    "{both} (schema {}), and its migration takes {shape}. Let it take {}.",
                    schema.version, old.shape
                ))
            }
        }
    }
}
