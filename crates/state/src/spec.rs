//! What a program says about an operator's state, and whether stored state fits it.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

use millpond_connector::codec::{Codec, Conversion, KeyCodec};
use millpond_connector::remedy::Term;
use serde::de::DeserializeOwned;

use crate::StateValue;
use crate::error::{Error, ErrorKind, Result};
use crate::key_checks::CheckClasses;
use crate::migrate::Rewrite;
use crate::place::Untyped;
use crate::place::ValueType;
use crate::schema::{Describe, EQUAL_VALUES, EXACT_DECIMALS, Schema, TRACER, describe, split_declared};
use crate::snapshot::OperatorRecord;

/// Converts the stored bytes of an older version into a value of the current type.
pub type Migrate<V> = Box<dyn Fn(&[u8]) -> Result<V> + Send + Sync>;

/// Like [`Migrate`], given how the bytes become the type that it takes.
type MigrateFrom = Arc<dyn Fn(&Conversion, &[u8]) -> Result<Untyped> + Send + Sync>;

/// Takes an encoded key and its unreadable value.
pub(crate) type Rescue = Box<dyn Fn(&[u8], &[u8]) -> Result<Option<Untyped>> + Send + Sync>;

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
///
/// let rescued = OperatorSpec::<u64>::new("counts", "update_state_by_key")
///     .key_codec(millpond_connector::codec::KeyCodec::of::<String>())
///     .exact_decimals(false)
///     .check_key_classes(None)
///     .version(2, Some(Box::new(|bytes| Ok(bytes.len() as u64))))
///     .on_unreadable(|_key, _bytes| Ok(Some(0)));
/// ```
pub struct OperatorSpec<V>(pub(crate) AnySpec, PhantomData<fn() -> V>);

/// An [`OperatorSpec`] of any type, whose methods describe the fields.
pub struct AnySpec {
    /// The type of the states.
    pub of: ValueType,
    /// The name of the operator.
    pub name: String,
    /// The kind of the operator.
    pub kind: String,
    /// The version of its schema.
    pub version: u32,
    pub(crate) keys: Option<Describe>,
    /// Its committed state can be read while a batch runs.
    pub is_served: bool,
    /// Tools do not show its contents.
    pub is_hidden: bool,
    /// The type that a language binding has declared.
    pub declared_type: Option<String>,
    /// By stored kind and version, each with the type that it reads.
    migrations: BTreeMap<(String, u32), (Describe, MigrateFrom)>,
    /// A migration that the caller has chosen for what is stored.
    pub chosen: Option<Migrate<Untyped>>,
    /// What happens to a state that cannot be decoded.
    pub rescue: Option<Rescue>,
    /// The codec of the keys.
    pub key_codec: Option<KeyCodec>,
    /// Keys keep the trailing zeros of decimals.
    pub has_exact_decimals: bool,
    /// Equal numbers of different types are one key.
    pub merges_equal_values: bool,
    /// Refuses keys whose classes have changed.
    pub check_classes: Option<CheckClasses>,
    /// Changed classes and types of keys are noted instead of refused.
    pub accepts_changed_keys: bool,
    /// New keys may have other types than the stored ones.
    pub has_keys_of_any_type: bool,
}

impl<V: StateValue> OperatorSpec<V> {
    /// Creates a spec with schema version 1. After a restart, an operator finds its state by name.
    pub fn new(name: impl Into<String>, kind: impl Into<String>) -> Self {
        OperatorSpec(AnySpec::new(ValueType::of::<V>(), name.into(), kind.into()), PhantomData)
    }

    /// Keeps a view of the committed state for [`read_served`](crate::Operator::read_served).
    #[must_use]
    pub fn served(mut self, is_served: bool) -> Self {
        self.0.is_served = is_served;
        self
    }

    /// Notes in every checkpoint that tools must not show the keys and values.
    #[must_use]
    pub fn hidden(mut self, is_hidden: bool) -> Self {
        self.0.is_hidden = is_hidden;
        self
    }

    /// Records a description of the values, for a type such as `Datum` whose structure says nothing about them. Opening the operator
    /// fails if the stored state has another description under the same schema version.
    #[must_use]
    pub fn declared_type(mut self, description: Option<String>) -> Self {
        self.0.declared_type = description;
        self
    }

    /// Records the key type in every checkpoint. Opening the operator fails if the stored keys have another type.
    #[must_use]
    pub fn keys<K: DeserializeOwned>(mut self) -> Self {
        self.0.keys = Some(describe::<K>);
        self
    }

    /// Names the codec of the keys. New keys are checked with it, and messages show keys.
    #[must_use]
    pub fn key_codec(mut self, codec: KeyCodec) -> Self {
        self.0.key_codec = Some(codec);
        self
    }

    /// Notes in every checkpoint that [decimals in keys keep their trailing zeros](OperatorRecord::has_exact_decimals).
    #[must_use]
    pub fn exact_decimals(mut self, are_exact: bool) -> Self {
        self.0.has_exact_decimals = are_exact;
        self
    }

    /// For keys that are datums. If stored keys have records with a colon in their names, `check` gets the operator's name and
    /// these names. Its error keeps the operator from being opened.
    #[must_use]
    pub fn check_key_classes(mut self, check: Option<CheckClasses>) -> Self {
        self.0.check_classes = check;
        self
    }

    /// Sets the schema version, for callers that look at the stored operator themselves. If `migrate` is given, it converts all
    /// stored values, whatever their type.
    #[must_use]
    pub fn version(mut self, version: u32, migrate: Option<Migrate<V>>) -> Self {
        (self.0.version, self.0.chosen) = (
            version,
            migrate.map(|migrate| -> Migrate<Untyped> { Box::new(move |bytes| Ok(Box::new(migrate(bytes)?))) }),
        );
        self
    }

    /// Reads all values when the operator is opened. `rescue` gets the encoded key and the bytes of each one that cannot be
    /// decoded, and returns another value, or `None` to remove the key.
    #[must_use]
    pub fn on_unreadable(mut self, rescue: impl Fn(&[u8], &[u8]) -> Result<Option<V>> + Send + Sync + 'static) -> Self {
        self.0.rescue = Some(Box::new(move |key, bytes| Ok(rescue(key, bytes)?.map(|new| Box::new(new) as _))));
        self
    }

    /// Sets the schema version, and how to convert a value of the previous version. All values are migrated once, when
    /// the operator is opened from a snapshot with an older version.
    #[must_use]
    pub fn schema<Old: StateValue>(mut self, version: u32, migrate: impl Fn(Old) -> V + Send + Sync + 'static) -> Self {
        self.0.version = version;
        self.migrate_from(version.saturating_sub(1), migrate)
    }

    /// Sets how to convert a value of a specific older version.
    #[must_use]
    pub fn migrate_from<Old: StateValue>(
        self,
        version: u32,
        migrate: impl Fn(Old) -> V + Send + Sync + 'static,
    ) -> Self {
        let kind = self.0.kind.clone();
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
        let codec = Codec::<Old>::new();
        let migrate: MigrateFrom =
            Arc::new(move |conversion, payload| Ok(Box::new(migrate(conversion.read(&codec, payload)?))));
        self.0.migrations.insert((kind.into(), version), (describe::<Old>, migrate));
        self
    }
}

impl AnySpec {
    /// Creates a description without migrations.
    pub fn new(of: ValueType, name: String, kind: String) -> Self {
        AnySpec {
            of,
            name,
            kind,
            version: 1,
            keys: None,
            is_served: false,
            is_hidden: false,
            declared_type: None,
            migrations: BTreeMap::new(),

            chosen: None,
            rescue: None,
            key_codec: None,
            has_exact_decimals: false,
            merges_equal_values: false,
            check_classes: None,
            accepts_changed_keys: false,
            has_keys_of_any_type: false,
        }
    }

    /// Declares the type of the keys.
    pub fn set_keys<K: DeserializeOwned>(&mut self) {
        self.keys = Some(describe::<K>);
    }

    /// Converts what another kind of operator has stored in the current version.
    pub fn migrate_from_kind(&mut self, kind: String, old: ValueType, migrate: fn(Untyped) -> Untyped) {
        let migrate: MigrateFrom = Arc::new(move |conversion, payload| Ok(migrate(old.read(conversion, payload)?)));
        self.migrations.insert((kind, self.version), (old.describe, migrate));
    }

    /// Checks the spec against the stored state, and returns what must be done with the values, if anything.
    pub(crate) fn check(&mut self, schema: &Schema, stored: Option<&OperatorRecord>) -> Result<Option<Rewrite>> {
        let refuse = |message: String| Err(Error::new(ErrorKind::Mismatch, message));
        let name = &self.name;
        if name.is_empty() || name.len() > 200 {
            return refuse(format!("an operator's name must have 1 to 200 bytes, not {}: {name:.40}", name.len()));
        }
        let Some(stored) = stored else { return Ok(None) };
        let same_kind = stored.kind == self.kind;
        if !same_kind && self.chosen.is_none() && self.migrations.keys().all(|(kind, _)| *kind != stored.kind) {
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
            && !keys_fit(recorded, stored.schema.tracer, describe)
        {
            let recorded = split_declared(recorded).0;
            return refuse(format!(
                "operator `{name}` has keys of the type {recorded} in this checkpoint, the code now has {}. Keys cannot be migrated: go \
                 back, or give the operator another name. If only names of types and fields have changed, give serde the recorded ones \
                 with `#[serde(rename = \"..\")]`",
                describe(TRACER)
            ));
        }
        let old = &stored.schema;
        if let Some(convert) = self.chosen.take() {
            return Ok(Some(Rewrite { convert, is_same_type: false }));
        }
        if same_kind
            && old.version == schema.version
            && let Some(conversion) = old.conversion(&schema.shape, self.of.describe, Conversion::new)
        {
            let (of, is_same_type) = (self.of, old.is_of(&schema.shape, self.of.describe));
            // Under an older tracer, values are bincode also where the text does not describe it. A later change could misread that.
            let is_described = old.tracer == TRACER || !of.codec.shape().is_open();
            let convert: Migrate<Untyped> = Box::new(move |payload| Ok(of.read(&conversion, payload)?));
            return Ok(
                (!is_same_type || !is_described || self.rescue.is_some()).then_some(Rewrite { convert, is_same_type })
            );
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
                "{both} (schema {}), and there is no migration from schema {}: add `{}`.",
                schema.version,
                old.version,
                Term(
                    &format!(".migrate_from({}, migrate)", old.version),
                    &format!(".schema({}, migrate)", old.version + 1)
                )
            )),
            Some((takes, migrate)) => {
                let shape = takes(TRACER);
                if let Some(conversion) = old.for_migration(*takes) {
                    let migrate = migrate.clone();
                    return Ok(Some(Rewrite {
                        convert: Box::new(move |payload| migrate(&conversion, payload)),
                        is_same_type: false,
                    }));
                }
                refuse(format!(
                    "{both} (schema {}), and its migration takes {shape}. Let it take {}.",
                    schema.version, old.shape
                ))
            }
        }
    }
}

/// Whether stored keys have the same bytes in a type of this program, as they do after a new last variant.
fn keys_fit(recorded: &str, tracer: u32, describe: Describe) -> bool {
    let recorded = Schema { version: 1, shape: split_declared(recorded).0.to_owned(), tracer: tracer.max(2) };
    recorded.conversion(&describe(TRACER), describe, Conversion::new).is_some_and(|found| found.keeps_bytes())
}

impl OperatorRecord {
    /// Returns whether 19 and 19.0 are two keys here, if the keys are datums.
    pub fn splits_equal_values(&self) -> bool {
        self.key_shape
            .as_deref()
            .is_some_and(|text| !split_declared(text).1.is_some_and(|declared| declared.starts_with(EQUAL_VALUES)))
    }

    /// Returns whether 10 and 10.0 are two keys here, because the stored keys keep their trailing zeros.
    pub fn has_exact_decimals(&self, keys: &KeyCodec) -> bool {
        // The tasks of a cluster must agree, also those without keys, unless no such key could be stored.
        let is_old = self.schema.tracer < TRACER && (self.keys > 0 || keys.could_be_bincode());
        is_old
            || self
                .key_shape
                .as_deref()
                .is_some_and(|text| split_declared(text).1.is_some_and(|declared| declared.starts_with(EXACT_DECIMALS)))
    }
}
