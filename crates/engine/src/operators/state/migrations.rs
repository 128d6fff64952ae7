//! The migrations of an operator, and the way through them from a stored version to the current one.

use std::any::{Any, TypeId, type_name};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use millpond_connector::codec::{self, Codec, Conversion, Document, Shape, Structure};
use millpond_connector::error::{Error, Result};
use millpond_state::{AnySpec, OperatorRecord, Schema};

use super::{KeyType, TIMED, Timed};
use crate::compute::rdd::{Value, unboxed};

type AnyValue = Box<dyn Any>;

/// Makes the stored row of a state.
pub(super) type ToRow = fn(Timed<AnyValue>) -> AnyValue;

/// Reads stored values as the type that a step takes.
#[derive(Clone, Copy)]
struct Reader {
    conversion: fn(&Schema) -> Option<Conversion>,
    read: fn(&Conversion, &[u8]) -> Result<Timed<AnyValue>>,
}

/// One function of the program, from a value of one version to a value of a later one.
pub(crate) struct Step {
    from: u32,
    /// It leads to the current version, and not to the next one.
    is_direct: bool,
    takes: (TypeId, &'static Shape),
    gives: (TypeId, &'static str),
    plain: Reader,
    timed: Reader,
    apply: Box<dyn Fn(AnyValue) -> AnyValue + Send + Sync>,
    /// Encodes a result in the second codec.
    write: fn(AnyValue) -> Result<Vec<u8>>,
}

impl Step {
    pub(crate) fn new<Old: Value, New: Value>(
        from: u32,
        is_direct: bool,
        migrate: impl Fn(Old) -> New + Send + Sync + 'static,
    ) -> Self {
        Step {
            from,
            is_direct,
            takes: (TypeId::of::<Old>(), Shape::of::<Old>()),
            gives: (TypeId::of::<New>(), type_name::<New>()),
            plain: Reader {
                conversion: Schema::conversion_to::<Old>,
                read: |conversion, bytes| {
                    Ok(Timed::unscheduled(Box::new(conversion.read(&Codec::<Old>::new(), bytes)?)))
                },
            },
            timed: Reader {
                conversion: Schema::conversion_to::<Timed<Old>>,
                read: |conversion, bytes| {
                    Ok(conversion.read(&Codec::<Timed<Old>>::new(), bytes)?.map(|old| Box::new(old) as _))
                },
            },
            apply: Box::new(move |old| Box::new(migrate(unboxed(old)))),
            write: |new| {
                let (codec, mut bytes) = (Codec::<New>::new(), Vec::new());
                codec.encode_checked(&unboxed(new), &mut bytes)?;
                Ok(Document::read(&bytes, codec.shape().structure())?.encode())
            },
        }
    }

    /// Names the call that has added the step.
    pub(crate) fn call(&self) -> String {
        if self.is_direct {
            format!("migrate_from({}, ..)", self.from)
        } else {
            format!("schema({}, ..)", self.from + 1)
        }
    }
}

/// Where the rows of an operator have values of the program.
#[derive(Clone, Copy)]
pub(crate) struct Part {
    /// As for [`Structure::at`]. It is empty if the row is the value.
    path: &'static [&'static str],
    of: TypeId,
    /// Set for records that wait beside a state. They are only migrated if they no longer fit this shape.
    waiting: Option<fn() -> &'static Shape>,
    /// Says whether a single value needs no migration, where the shape does not show that.
    is_current: fn(&[u8]) -> bool,
}

impl Part {
    pub(crate) fn at<T: 'static>(path: &'static [&'static str]) -> Self {
        Part { path, of: TypeId::of::<T>(), waiting: None, is_current: |_| false }
    }

    pub(crate) fn waiting_at<T: Value>(path: &'static [&'static str]) -> Self {
        let is_current = |bytes: &[u8]| Codec::<T>::new().decode(bytes).is_ok();
        Part { waiting: Some(Shape::of::<T>), is_current, ..Part::at::<T>(path) }
    }
}

/// Takes an encoded key and the bytes of its unreadable value.
type Rescue = Arc<dyn Fn(&[u8], &[u8]) -> Result<Option<AnyValue>> + Send + Sync>;

/// What the program says about the types in a stored table of an operator.
pub(crate) struct Types {
    pub(crate) keys: Arc<KeyType>,
    parts: Mutex<Vec<Part>>,
    /// All tables of the operator share these three.
    steps: Arc<Mutex<Vec<Arc<Step>>>>,
    rescue: Arc<Mutex<Option<Rescue>>>,
    dropped: Arc<Mutex<Vec<Vec<u8>>>>,
    /// Another table of the operator has all its types. This one takes each new version, and those migrations that fit.
    pub(super) follows: bool,
    /// What to do about stored rows of another type, if the program cannot call `schema` on the operator.
    pub(crate) remedy: OnceLock<String>,
}

type Chain = Vec<Arc<Step>>;

/// How the rows of an older version are read.
enum Way {
    Whole(Reader, Conversion, Chain),
    Parts(Structure, Vec<(Part, Chain)>),
}

impl Types {
    pub(crate) fn new(keys: Arc<KeyType>, part: Part) -> Self {
        Types {
            keys,
            parts: vec![part].into(),
            steps: Arc::default(),
            rescue: Arc::default(),
            dropped: Arc::default(),
            follows: false,
            remedy: OnceLock::new(),
        }
    }

    /// Returns the types of another table of the same operator.
    pub(crate) fn also_at(&self, parts: Vec<Part>) -> Self {
        Types {
            keys: self.keys.clone(),
            parts: parts.into(),
            steps: self.steps.clone(),
            rescue: self.rescue.clone(),
            dropped: self.dropped.clone(),
            follows: false,
            remedy: OnceLock::new(),
        }
    }

    /// Like [`also_at`](Self::also_at), for a table with only some of the types.
    pub(crate) fn followed_at(&self, parts: Vec<Part>) -> Self {
        Types { follows: true, ..self.also_at(parts) }
    }

    pub(crate) fn set_parts(&self, parts: Vec<Part>) {
        *lock(&self.parts) = parts;
    }

    pub(crate) fn add(&self, step: Step) {
        // A direct step wins over a chain, and a later call over an earlier one.
        let mut steps = lock(&self.steps);
        steps.insert(0, Arc::new(step));
        steps.sort_by_key(|step| (step.from, !step.is_direct));
    }

    /// Sets the function for unreadable values. Returns false if the rows are not the values `S` of keys `K`.
    pub(crate) fn set_rescue<K: serde::de::DeserializeOwned + 'static, S: 'static>(
        &self,
        rescue: impl Fn(&K, &[u8]) -> Option<S> + Send + Sync + 'static,
    ) -> bool {
        *lock(&self.rescue) =
            Some(Arc::new(move |key, bytes| Ok(rescue(&codec::decode(key)?, bytes).map(|new| Box::new(new) as _))));
        self.keys.is::<K>() && matches!(lock(&self.parts)[..], [Part { path: [], of, .. }] if of == TypeId::of::<S>())
    }

    pub(super) fn drop_unreadable(&self) {
        let dropped = self.dropped.clone();
        *lock(&self.rescue) = Some(Arc::new(move |key, _| {
            lock(&dropped).push(key.to_vec());
            Ok(None)
        }));
    }

    /// Returns the encoded keys of the rows that were dropped as unreadable.
    pub(super) fn dropped(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        lock(&self.dropped)
    }

    pub(super) fn has_rescue(&self) -> bool {
        lock(&self.rescue).is_some()
    }

    /// Describes a step whose result is neither a value of the operator, nor taken by a later step.
    pub(crate) fn problem(&self, operator: &str) -> Option<String> {
        let (steps, parts) = (lock(&self.steps), lock(&self.parts));
        let stray = steps.iter().rfind(|step| !parts.iter().any(|part| leads_to(&steps, step, part.of)))?;
        let operator = operator.split('/').next()?;
        Some(format!(
            "{} of `{operator}`: its state is not a {}, and no later migration takes one",
            stray.call(),
            stray.gives.1
        ))
    }

    /// Adds the version, the migration of what is `stored`, and the rescue to the spec of a table. `row` makes a row of a state.
    pub(super) fn apply(&self, spec: &mut AnySpec, stored: Option<&OperatorRecord>, row: ToRow) -> Result<()> {
        let of = spec.of;
        if let Some(way) = self.way(stored)? {
            spec.chosen = Some(Box::new(move |bytes| match &way {
                Way::Whole(reader, conversion, chain) => Ok(row(run(chain, (reader.read)(conversion, bytes)?))),
                Way::Parts(structure, parts) => {
                    Ok(of.read(&Conversion::default(), &replace(structure, parts, bytes)?)?)
                }
            }));
        }
        if let Some(rescue) = lock(&self.rescue).clone() {
            spec.rescue = Some(Box::new(move |key, bytes| Ok(rescue(key, bytes)?.map(Timed::unscheduled).map(row))));
        }
        (spec.version, spec.has_exact_decimals) = (self.version(), self.keys.codec().has_exact_decimals());
        spec.merges_equal_values = self.keys.codec().merges_equal_values();
        Ok(())
    }

    pub(super) fn version(&self) -> u32 {
        lock(&self.steps).last().map_or(1, |step| step.from.saturating_add(1))
    }

    /// Returns `None` if no migration is needed, or if one is missing, which the store reports.
    fn way(&self, stored: Option<&OperatorRecord>) -> Result<Option<Way>> {
        let (current, steps, parts) = (self.version(), lock(&self.steps), lock(&self.parts));
        let Some(OperatorRecord { name, kind, schema, .. }) = stored else { return Ok(None) };
        let Some(first) = steps.iter().find(|step| step.from == schema.version) else { return Ok(None) };
        let end = steps.iter().find(|step| step.is_direct && step.from >= first.from).map_or(current, |step| step.from);
        if !(first.from..end).all(|version| steps.iter().any(|step| step.from == version)) {
            return Ok(None);
        }
        let way = match parts[..] {
            [part @ Part { path: [], .. }] => {
                let reader = if kind.ends_with(TIMED) { first.timed } else { first.plain };
                (reader.conversion)(schema)
                    .map(|conversion| Way::Whole(reader, conversion, chain(&steps, first, part.of)))
            }
            _ => {
                let structure = schema.structure().unwrap_or_else(Structure::unknown);
                let of_part = |part: &Part| {
                    let recorded = structure.at(part.path)?;
                    let fits = |shape: &Shape| Conversion::under_any_name(&recorded, shape.structure()).is_some();
                    let begins = |step: &&Arc<Step>| {
                        step.from >= first.from && fits(step.takes.1) && leads_to(&steps, step, part.of)
                    };
                    let stays = |step: &Step| {
                        part.waiting.is_some_and(|shape| fits(shape())) && leads_to(&steps, step, parts[0].of)
                    };
                    let (part, step) = match steps.iter().filter(begins).find(|step| !stays(step)) {
                        Some(step) => (Part { is_current: |_| false, ..*part }, step),
                        None if part.waiting?().is_open() => (*part, steps.iter().find(begins)?),
                        None => return None,
                    };
                    Some((part, chain(&steps, step, part.of)))
                };
                let chains: Vec<(Part, Chain)> = parts.iter().filter_map(of_part).collect();
                (self.follows || chains.iter().any(|(_, chain)| chain[0].from == first.from))
                    .then_some(Way::Parts(structure, chains))
            }
        };
        way.map(Some).ok_or_else(|| {
            let (Schema { shape, version, .. }, takes) = (schema, first.takes.1.text());
            Error::configuration(format!(
                "operator `{name}` stores {shape} in this checkpoint (schema {version}), and its migration takes {takes}. Let it \
                 take the type of the values in there."
            ))
        })
    }
}

/// Returns the step that continues with the result of another one.
fn next<'s>(steps: &'s [Arc<Step>], step: &Step, target: TypeId) -> Option<&'s Arc<Step>> {
    let later = steps.iter().filter(|later| !step.is_direct && later.from > step.from && later.takes.0 == step.gives.0);
    later.into_iter().find(|later| leads_to(steps, later, target))
}

fn leads_to(steps: &[Arc<Step>], step: &Step, target: TypeId) -> bool {
    step.gives.0 == target || next(steps, step, target).is_some()
}

fn chain(steps: &[Arc<Step>], first: &Arc<Step>, target: TypeId) -> Chain {
    std::iter::successors(Some(first), |step| next(steps, step, target)).cloned().collect()
}

fn run(chain: &Chain, old: Timed<AnyValue>) -> Timed<AnyValue> {
    old.map(|old| chain.iter().fold(old, |value, step| (step.apply)(value)))
}

/// Migrates the values inside a row, and returns the row in the second codec.
fn replace(structure: &Structure, parts: &[(Part, Chain)], row: &[u8]) -> Result<Vec<u8>> {
    parts.iter().try_fold(row.to_vec(), |row, (part, chain)| {
        Document::read(&row, structure)?.replace(part.path, &|old| {
            if (part.is_current)(old) {
                return Ok(old.to_vec());
            }
            let new = run(chain, (chain[0].plain.read)(&Conversion::default(), old)?);
            (chain[chain.len() - 1].write)(new.state)
        })
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
