//! Orders of the person on call: skip a record, move a source, drop the state of a key. They need no new build.
//!
//! An order waits for the next start, and applies once. It stays on record with its outcome.

use std::fmt;
use std::io::Write;
use std::path::Path;

use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::error::{Error, ErrorKind, Result};
use millpond_connector::source::MalformedRecord;
pub use millpond_connector::source::SeekTo;
use millpond_connector::time::BatchTime;
use millpond_wal::durable::{failed, rename, sync_directory, sync_file};
use serde::{Deserialize, Serialize};

/// The folder of orders in a directory.
pub(crate) const FOLDER: &str = "orders";
/// Begins the key of an order in the member log. Its id follows.
pub(crate) const KEY: &str = "order/";
/// An order expires after this time, so that it cannot apply to a later incident.
pub(crate) const VALID_MS: u64 = 3_600_000;
const VERSION: u32 = 4;
/// The file in which an application answers [`Order::Records`], relative to its directory.
pub const RECORDS_FILE: &str = "orders/records.jsonl";

/// What the next start should do. An order expires if it is not used within an hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Order {
    /// Finds the records that make a batch fail, and leaves them out. It ends with the batches that wait at the next start.
    SkipFailing {
        /// If more records fail, none is skipped.
        at_most: u32,
    },
    /// Like `SkipFailing`, and a look-up of `map_async` that keeps failing for a second counts as a failure of its record.
    SkipUnanswered {
        /// If more records fail, none is skipped.
        at_most: u32,
    },
    /// Leaves out one record that no sink has committed, or gives up one call of `call_after_commit`.
    Skip {
        /// The name of its source, or of the operator.
        source: String,
        /// `TOPIC/PARTITION@OFFSET`, the record's origin as an error shows it, or the id of the call.
        record: String,
    },
    /// Moves a source after the batches that are planned already. State stays, so records that are read again count again.
    Seek {
        /// The name of the source.
        source: String,
        /// Such as `orders/3`, or `None` for all.
        partition: Option<String>,
        /// Where to continue.
        to: SeekTo,
    },
    /// Drops the state and the timers of one key, before the first batch that no sink has committed.
    Forget {
        /// The name of a `map_with_state`, `map_with_collection`, `fold_state` or similar operator, or of a window or a join over event time.
        operator: String,
        /// As JSON, like an error shows it. A text needs quotes only if it is JSON itself.
        key: String,
    },
    /// Withdraws the plans that no sink has committed, even if `for_each_rdd` has seen them. Their input is planned again.
    Replan,
    /// Lists the records of the oldest batches that are not committed in [`RECORDS_FILE`]. An application that is stuck needs no restart for it.
    Records,
    /// Makes a Python program read JSON as in a directory of this release from now on. Another parser can make other keys of the same
    /// input. The application must have stopped gracefully.
    ParseLike {
        /// As the page on upgrades names it.
        release: String,
    },
    /// Closes an order that is not carried out yet, and is not kept itself.
    Cancel {
        /// The [id](GivenOrder::id) of that order.
        id: String,
    },
}

/// An order on record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenOrder {
    version: u32,
    /// Names it in the log of the process.
    pub id: String,
    /// When it was given, in ms since the Unix epoch.
    pub given_ms: u64,
    /// The task of a cluster that it is for.
    pub task: Option<u32>,
    /// What it asks for.
    pub order: Order,
    /// What has become of it. `None` while it waits.
    pub outcome: Option<String>,
    /// P when a start last began to seek. Each later plan has the new positions.
    pub(crate) sought_after: Option<BatchTime>,
    /// A row that its sink has refused after the decision, until a batch has committed it as a dead letter. The engine gives such orders.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) letter: Option<MalformedRecord>,
}

impl Order {
    /// Leaves the order in the directory of an application.
    ///
    /// # Errors
    /// Fails if no application has run there, or if the directory cannot be written.
    pub fn give(self, directory: impl AsRef<Path>) -> Result<GivenOrder> {
        let order = self.given(None, list(&directory)?)?;
        order.write(directory.as_ref()).map(|()| order)
    }

    /// Returns the number of the parser that it chooses, if any.
    pub(crate) fn parser(&self) -> Result<Option<u8>> {
        let Order::ParseLike { release } = self else { return Ok(None) };
        super::legacy::inherited::parser_of(release).map(Some)
    }

    /// Returns the record of a new order. One that waits already is renewed, so a repeated command does not apply twice.
    pub(crate) fn given(self, task: Option<u32>, earlier: Vec<GivenOrder>) -> Result<GivenOrder> {
        if let Order::Cancel { id } = &self {
            let open =
                earlier.into_iter().find(|given| given.id == *id && given.outcome.is_none() && !given.has_begun());
            let open = open
                .ok_or_else(|| Error::configuration(format!("no order `{id}` waits. `millpond orders` lists them")))?;
            return Ok(GivenOrder { outcome: Some("Cancelled".into()), ..open });
        }
        self.parser()?;
        let given_ms = SystemClock::new().wall_ms();
        let is_same = |given: &GivenOrder| given.outcome.is_none() && (&given.order, given.task) == (&self, task);
        if let Some(same) = earlier.into_iter().find(is_same) {
            return Ok(GivenOrder { given_ms, ..same });
        }
        let random =
            getrandom::u32().map_err(|error| Error::new(ErrorKind::Retry, format!("no random number: {error}")))?;
        let id = format!("{given_ms}-{random:08x}");
        Ok(GivenOrder {
            version: VERSION,
            id,
            given_ms,
            task,
            order: self,
            outcome: None,
            sought_after: None,
            letter: None,
        })
    }
}

/// Returns the orders in the directory of an application, oldest first.
///
/// ```no_run
/// millpond::orders::list("payments.pond")?.iter().for_each(|order| println!("{order}"));
/// # Ok::<(), millpond::Error>(())
/// ```
///
/// # Errors
/// Fails if no application has run there, or if an order cannot be read.
pub fn list(directory: impl AsRef<Path>) -> Result<Vec<GivenOrder>> {
    let directory = directory.as_ref();
    if !["checkpoints", FOLDER].iter().any(|part| directory.join(part).is_dir()) {
        return Err(Error::configuration(format!(
            "{} is not the directory of an application. For a cluster, name HOST:PORT/APPLICATION and the task. \
             If the application has a store and this is its new disk, create the folder `{FOLDER}` in it first",
            directory.display()
        )));
    }
    read(directory)
}

pub(crate) fn read(directory: &Path) -> Result<Vec<GivenOrder>> {
    let (folder, mut orders) = (directory.join(FOLDER), Vec::new());
    let cannot = |error| failed("read", &folder, error);
    for entry in folder.exists().then(|| folder.read_dir()).transpose().map_err(cannot)?.into_iter().flatten() {
        let path = entry.map_err(cannot)?.path();
        if path.extension().is_some_and(|ending| ending == "json") {
            let order = GivenOrder::decode(&std::fs::read(&path).map_err(cannot)?);
            orders.push(order.map_err(|error| error.context(path.display()))?);
        }
    }
    orders.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(orders)
}

impl GivenOrder {
    /// Returns whether it can neither expire nor be cancelled any more.
    pub(crate) fn has_begun(&self) -> bool {
        self.sought_after.is_some() || self.letter.is_some()
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are texts")
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<GivenOrder> {
        let damaged = |error| Error::new(ErrorKind::Restore, format!("the order is damaged: {error}. Delete it"));
        let mut value: serde_json::Value = serde_json::from_slice(bytes).map_err(damaged)?;
        super::legacy::order::translate(&mut value);
        match value["version"].as_u64().filter(|version| *version > VERSION.into()) {
            Some(newer) => Err(Error::newer_format("an order", format_args!("version {newer}"))),
            None => serde_json::from_value(value).map_err(damaged),
        }
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        use std::os::unix::fs::{MetadataExt, chown};
        let folder = directory.join(FOLDER);
        let new = folder.join(format!("{}.new", self.id));
        let write = || {
            std::fs::create_dir_all(&folder)?;
            let (mut file, owner) = (std::fs::File::create(&new)?, directory.metadata()?.uid());
            // The application must be able to add the outcome to an order of root.
            if file.metadata()?.uid() == 0 && owner != 0 {
                [&folder, &new].iter().try_for_each(|path| chown(path, Some(owner), None))?;
            }
            file.write_all(&self.encode()).map(|()| file)
        };
        sync_file(&write().map_err(|error| failed("write", &new, error))?, &new)?;
        rename(&new, &new.with_extension("json"))?;
        sync_directory(&folder).and_then(|()| sync_directory(directory))
    }
}

impl fmt::Display for GivenOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Order {}{}: ", self.id, self.task.map(|task| format!(" for task {task}")).unwrap_or_default())?;
        match &self.order {
            Order::SkipFailing { at_most } => write!(f, "skip the records that fail, up to {at_most}"),
            Order::SkipUnanswered { at_most } => {
                write!(f, "skip the records that fail or get no answer, up to {at_most}")
            }
            Order::Skip { source, record } => write!(f, "skip {record} of `{source}`"),
            Order::Seek { source, partition, to } => {
                write!(f, "move {} of `{source}` to {to}", partition.as_deref().unwrap_or("all partitions"))
            }
            // The key may be hidden, and this goes into the log.
            Order::Forget { operator, .. } => write!(f, "drop the state of a key of `{operator}`"),
            Order::Replan => write!(f, "plan again what is not committed"),
            Order::Records => write!(f, "list the records that are not committed"),
            Order::ParseLike { release } => write!(f, "read JSON like release {release}"),
            Order::Cancel { id } => write!(f, "cancel order {id}"),
        }?;
        write!(
            f,
            ". {}.",
            self.outcome.as_deref().unwrap_or("It is not carried out yet, and expires an hour after it was given")
        )
    }
}
