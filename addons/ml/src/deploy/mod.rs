//! Models that were trained offline, and are replaced while the service runs.
//!
//! A new model is a record, so a plan fixes the first batch that uses it (ML14). `state` has these records and applies them.
//! `shared` stores the files of a cluster, and `choice` has those that the program itself puts in.

mod choice;
mod shared;
mod state;

use std::fmt;
use std::ops::Deref;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond::extend::remedy::{Term, setting};
use millpond::source::{FedRecord, Pusher, Relay, channel};
use millpond::stream::GlobalState;
use millpond::{Error, ErrorKind, Graph, Result};

use crate::Model;
use choice::{Chooser, Versions, Wishes};
use millpond::extend::BatchChoice;
use millpond::extend::GraphInputRules;
use millpond::extend::ReplicatedState;
use shared::{SharedFiles, Stored};
use state::{MAX_FILE_BYTES, Update, version_of};

pub use state::Deployment;

/// A model that can be read from a file, for [`Deploy`].
pub trait Deployable: Send + Sync + Sized + 'static {
    /// Reads a model, and checks that it can be evaluated.
    ///
    /// # Errors
    /// The file is malformed or not supported.
    fn parse(file: &[u8]) -> Result<Self>;

    /// Checks that this model fits a program that was written for `initial`. By default, every model fits.
    ///
    /// # Errors
    /// It has other inputs or outputs.
    fn check_replaces(&self, initial: &Self) -> Result<()> {
        let _ = initial;
        Ok(())
    }
}

/// A deployed model with its version. It dereferences to the model.
#[derive(Debug)]
pub struct Versioned<M> {
    model: M,
    version: String,
}

impl<M> Versioned<M> {
    /// Returns the XXH3 hash of the model's file, as 16 hexadecimal digits.
    pub fn version(&self) -> &str {
        &self.version
    }

    /// Adds the version of a model to its error.
    pub fn explain(version: &str, error: Error) -> Error {
        if error.kind() != ErrorKind::Program {
            return error;
        }
        error.context(format!(
            "with version {version} of the model (to roll it back, start with a good file, and add {} to any that you have)",
            setting("instead_of", format!("{version:?}"))
        ))
    }
}

impl<M> Deref for Versioned<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.model
    }
}

/// Replaces a model while the service runs. Create it before `open`. Clones can be used from any thread.
///
/// ```no_run
/// use millpond::{prelude::*, source::Relay};
/// use millpond_ml::{Deploy, Deployment, Trees, prelude::*};
///
/// # fn f(payments: DStream<'_, [f64; 4]>, running: Running, topic: impl Relay) -> Result<(), millpond::BoxError> {
/// # let graph = payments.graph();
/// // Only a cluster needs `through`. `topic` is KafkaTopic::on("kafka:9092", "fraud-models").
/// let deploy = Deploy::<Trees>::new("fraud", std::fs::read("fraud-v1.txt")?)?.through(topic);
///
/// // In `open`:
/// let model = deploy.model(&graph)?;
/// payments.with_model(&model, |trees, payment| (trees.score(&payment), trees.version().to_owned())).print();
///
/// // Later:
/// deploy.replace(std::fs::read("fraud-v2.txt")?)?;
/// if let Some(deployed) = running.state::<(), Deployment>("fraud")?.get(&())? {
///     println!("{:?} since {:?}", deployed.version(), deployed.first_batch());
/// }
///
/// // In a test:
/// # let mut pond = millpond_testkit::TestPond::new(|_| Ok(()));
/// pond.feed("fraud.files", deploy.test_records(std::fs::read("fraud-v2.txt")?)?).tick();
/// # Ok(())
/// # }
/// ```
pub struct Deploy<M> {
    name: Arc<str>,
    initial: Arc<Versioned<M>>,
    wishes: Wishes,
    topic: Option<Arc<dyn Relay>>,
    /// Leads to the context that was opened last.
    route: Arc<Mutex<Option<Route>>>,
    /// Keeps the pieces of two files from interleaving.
    sending: Arc<Mutex<()>>,
    /// See [`SharedFiles`].
    applied: Arc<AtomicU64>,
}

#[derive(Clone)]
enum Route {
    Log(Pusher<Update>),
    Cluster(SharedFiles, Arc<dyn Relay>),
}

impl<M: Deployable> Deploy<M> {
    /// Reads the model that is used until the first [`replace`](Self::replace). `name` is that of its state.
    ///
    /// # Errors
    /// The file is not a valid model.
    pub fn new(name: &str, file: impl AsRef<[u8]>) -> Result<Self> {
        let model = M::parse(file.as_ref()).map_err(|error| error.context(format!("model `{name}`")))?;
        let initial = Arc::new(Versioned { model, version: version_of(file.as_ref()) });
        Ok(Deploy {
            name: name.into(),
            initial,
            topic: None,
            wishes: Wishes { initial: file.as_ref().to_vec().into(), ..Wishes::default() },
            route: Arc::default(),
            sending: Arc::default(),
            applied: Arc::default(),
        })
    }

    /// Sets the topic that announces new models to all tasks of a cluster. Without a cluster, it is not used.
    #[must_use]
    pub fn through(self, topic: impl Relay) -> Self {
        Deploy { topic: Some(Arc::new(topic)), ..self }
    }

    /// Uses the initial model in place of this version, from the first batch that is not committed. That gets a service past a
    /// model that fails, without skipping a record.
    #[must_use]
    pub fn instead_of(mut self, version: impl Into<String>) -> Self {
        self.wishes.unwanted.push(version.into());
        self
    }

    /// Adds the model to a graph, with the source `NAME.files`, or `NAME.topic` in a cluster. Every task has a copy.
    ///
    /// # Errors
    /// The graph belongs to a cluster, and [`through`](Self::through) was not called.
    pub fn model<'g>(&self, graph: &Graph<'g>) -> Result<Model<'g, Versioned<M>, Deployment>> {
        let files = graph.checkpoint_store().map(|store| SharedFiles::new(store, &self.name, self.applied.clone()));
        let (route, state) = add_state(graph, &self.name, self.wishes.clone(), files, self.topic.clone())?;
        *lock(&self.route) = Some(route);
        *lock(&self.wishes.newest) = None;
        self.wishes.in_use.set(None);
        let (deploy, parsed) = (self.clone(), Mutex::new((self.initial.clone(), Versions::default())));
        let load = move |deployment: &Arc<Deployment>| {
            let (parsed, versions) = &mut *lock(&parsed);
            let version = versions.of(deployment.file());
            if deployment.file().is_empty() || version == deploy.initial.version {
                return Ok(deploy.initial.clone());
            }
            if parsed.version != version {
                *parsed = Arc::new(Versioned {
                    model: deploy.stored(deployment.file(), version)?,
                    version: version.to_owned(),
                });
            }
            Ok(parsed.clone())
        };
        Ok(Model {
            state,
            load: Arc::new(load),
            explain: |model, error| Versioned::<M>::explain(&model.version, error),
        })
    }

    /// Checks a model, and blocks until it is durable. Returns its [version](Versioned::version).
    ///
    /// The batch whose plan contains the model is the first to use it, for all its records.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] if the file is invalid, does not fit the initial model or the one in use, or has more than 30 MiB.
    /// Nothing has changed then. After other errors, such as a stopped context, the model may be deployed or not: call again.
    pub fn replace(&self, file: impl AsRef<[u8]>) -> Result<String> {
        let (file, name) = (file.as_ref(), &self.name);
        let Versioned { model, version } = self.parse(file)?;
        if self.wishes.unwanted.contains(&version) {
            return Err(Error::configuration(format!(
                "version {version} of model `{name}` is refused, because `instead_of` names it"
            )));
        }
        let route = lock(&self.route).clone();
        let _sending = lock(&self.sending);
        if route.is_some() {
            self.check_against_used(&model)?;
        }
        let sent = match route {
            Some(Route::Log(pusher)) => Update::pieces(file)
                .try_for_each(|piece| pusher.push_blocking(piece))
                .map(|()| *lock(&self.wishes.newest) = Some(file.to_vec())),
            Some(Route::Cluster(files, topic)) => {
                files.add(file).and_then(|stored| topic.shared_writer().write(&[stored.to_json()], &[]))
            }
            None => Err(Error::new(ErrorKind::Stopped, "it is in no context yet. Call model(graph) in open")),
        };
        if sent.is_ok() {
            self.wishes.in_use.set(Some(file.to_vec().into()));
        }
        sent.map(|()| version).map_err(|error| error.context(format!("cannot replace model `{name}`")))
    }

    /// Returns the records that [`replace`](Self::replace) sends. A `TestPond` replaces all sources, so feed them to `NAME.files`.
    ///
    /// # Errors
    /// `replace` would refuse the file.
    pub fn test_records(&self, file: impl AsRef<[u8]>) -> Result<Vec<FedRecord>> {
        self.parse(file.as_ref())?;
        let record = |piece: Update| FedRecord { value: Some(piece.to_json()), ..FedRecord::default() };
        Ok(Update::pieces(file.as_ref()).map(record).collect())
    }

    /// Returns what [`replace`](Self::replace) would.
    pub fn version_of(&self, file: &[u8]) -> String {
        version_of(file)
    }

    /// Reads a model of an earlier program, whose initial model this one's may extend.
    fn stored(&self, file: &[u8], version: &str) -> Result<M> {
        let fits = |model: M| agree(&model, &self.initial.model).map(|()| model);
        let replace = setting("instead_of", format!("{version:?}"));
        M::parse(file).and_then(fits).map_err(|error| error.context(format!("this program cannot use the stored model. Go back to the previous program, or replace it with {replace}")))
    }

    /// Checks a replacement against the deployed model, whose codes the program may have learned.
    fn check_against_used(&self, model: &M) -> Result<()> {
        let Some(file) = self.wishes.in_use.get().filter(|file| !file.is_empty()) else { return Ok(()) };
        agree(model, &M::parse(&file)?).map_err(|error| {
            let (name, version) = (&self.name, version_of(&file));
            Error::configuration(format!(
                "the file for model `{name}` does not fit version {version}, which it replaces"
            ))
            .with_source(error)
        })
    }

    /// Reads a replacement.
    fn parse(&self, file: &[u8]) -> Result<Versioned<M>> {
        let refused = || Error::configuration(format!("the file for model `{}` is refused", self.name));
        if !(1..=MAX_FILE_BYTES).contains(&file.len()) {
            return Err(
                refused().with_source(format!("it has {} bytes, and must have 1 to {MAX_FILE_BYTES}", file.len()))
            );
        }
        let model = M::parse(file).and_then(|model| model.check_replaces(&self.initial.model).map(|()| model));
        Ok(Versioned { model: model.map_err(|error| refused().with_source(error))?, version: version_of(file) })
    }
}

/// Checks that one of two models extends the other, so that a rollback fits too.
fn agree<M: Deployable>(new: &M, old: &M) -> Result<()> {
    new.check_replaces(old).or_else(|error| old.check_replaces(new).or(Err(error)))
}

/// Adds the source of new models and the state that they change.
fn add_state<'g>(
    graph: &Graph<'g>,
    name: &Arc<str>,
    wishes: Wishes,
    files: Option<SharedFiles>,
    topic: Option<Arc<dyn Relay>>,
) -> Result<(Route, GlobalState<'g, Deployment>)> {
    let (name, label, of_topic) = (name.clone(), name.clone(), format!("{name}.topic"));
    let of_log = format!("{name}.files");
    let (route, updates) = match (files.clone(), topic) {
        (None, _) => {
            let (pusher, source) = channel();
            (Route::Log(pusher), graph.source(&of_log, source))
        }
        (Some(files), Some(topic)) => {
            let records = graph.source_for_every_task(&of_topic, topic.source());
            let (inherited, model) = (graph.inherited(), label.clone());
            let announced = records.try_map(move |record| match record.value.as_deref().map(serde_json::from_slice) {
                Some(Err(_)) if !inherited.of_batch().is_committed => Err(format!(
                    "the record at offset {} of the topic of model `{model}` announces no model. Let only `replace` write to it",
                    record.offset
                )),
                read => Ok(read.and_then(std::result::Result::<Stored, _>::ok)),
            });
            let updates =
                announced.filter_map(move |stored| stored.filter(|of| *of.model == *label).map(Update::Stored));
            (Route::Cluster(files, topic), updates)
        }
        (Some(_), None) => {
            return Err(Error::configuration(format!(
                "new versions of model `{name}` must reach every task of the cluster. Add a Kafka topic to its Deploy: {}",
                setting("through", format!("{}(brokers, \"{name}-models\")", Term("KafkaTopic::on", "KafkaTopic")))
            )));
        }
    };
    let is_stored = wishes.initial.len() <= MAX_FILE_BYTES;
    let description =
        format!("deployed model, initially {}{}", version_of(&wishes.initial), if is_stored { ", stored" } else { "" });
    // A larger initial model stays in the program, and an empty file stands for it.
    let in_use = wishes.in_use.clone();
    let wishes = if is_stored { wishes } else { Wishes { initial: Arc::default(), ..wishes } };
    let chooser = Mutex::new(Chooser::new(wishes, graph.inherited()));
    let state =
        updates.global_state(&name.clone(), &description, Deployment::default(), move |before, records, time| {
            let mut updates = records.fold(|_| Vec::new(), |all, chunk| all.extend_from_slice(chunk))?.concat();
            // Files that the same batch replaces are not read, since they may be deleted. Pieces keep their order.
            updates.sort_by_key(|update| std::cmp::Reverse(update.number()));
            updates.dedup_by(|update, newest| (Some(before.number + 1)..newest.number()).contains(&update.number()));
            let mut changed: Option<Deployment> = None;
            for update in updates {
                changed.get_or_insert_with(|| Deployment::clone(before)).apply(update, files.as_ref(), time)?;
            }
            let planned = changed.as_ref().unwrap_or(before);
            let choose = |chosen: Option<&[u8]>, is_unseen| {
                lock(&chooser).choose(&name, before, planned, chosen, is_unseen, time)
            };
            if let Some(file) = records.choice(choose)? {
                changed.get_or_insert_with(|| Deployment::clone(before)).choose(file, time);
            }
            files.iter().for_each(|files| files.note_applied(changed.as_ref().unwrap_or(before).number));
            if changed.as_ref().is_some_and(|new| new.version() != before.version()) || !in_use.is_known() {
                in_use.set(Some(changed.as_ref().unwrap_or(before).file().clone()));
            }
            if let Some(new) = changed.as_ref().filter(|new| new.version() != before.version()) {
                tracing::info!(model = %name, version = new.version(), %time, "first batch with a new model");
            }
            Ok(changed)
        });
    let state =
        if let Route::Cluster(files, _) = &route { state.replicated(&of_topic, &of_log, &files.prefix) } else { state };
    Ok((route, state.updated()))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<M> Clone for Deploy<M> {
    fn clone(&self) -> Self {
        let Deploy { name, initial, topic, route, sending, applied, wishes } = self;
        Deploy {
            wishes: wishes.clone(),
            name: name.clone(),
            initial: initial.clone(),
            topic: topic.clone(),
            route: route.clone(),
            sending: sending.clone(),
            applied: applied.clone(),
        }
    }
}

impl<M> fmt::Debug for Deploy<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Deploy({})", self.name)
    }
}
