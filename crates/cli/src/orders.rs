//! The commands that leave an order for an application, and `millpond orders`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use clap::{Args, Subcommand};
use millpond::orders::{self, Order, SeekTo};
use millpond::{Error, Result};
use millpond_connector::printable;

use crate::cluster;
use crate::output::print;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Let the next start leave out the records that make a batch fail, or one record that you name
    Skip {
        #[command(flatten)]
        place: Place,
        /// The name of the record's source, or of a call_after_commit
        #[arg(requires = "record")]
        source: Option<String>,
        /// TOPIC/PARTITION@OFFSET, an origin that an error or `millpond records` shows, or the id of a call to give up
        record: Option<String>,
        /// Skip nothing if more records than this fail
        #[arg(long, default_value_t = 10, conflicts_with = "source", value_parser = clap::value_parser!(u32).range(1..))]
        at_most: u32,
        /// Also skip the records whose look-up keeps failing for a second
        #[arg(long, conflicts_with = "source")]
        unanswered: bool,
    },
    /// Let the next start continue a source elsewhere. State stays, so records that are read again count again
    Seek {
        #[command(flatten)]
        place: Place,
        /// The name of the source
        source: String,
        /// TOPIC/PARTITION@OFFSET for one partition, or a time in UTC such as 2026-03-01T12:00:00Z for all
        #[arg(long)]
        to: String,
    },
    /// Let the next start drop the state and the timers of one key
    Forget {
        #[command(flatten)]
        place: Place,
        /// The name of the operator
        operator: String,
        /// The key as JSON, like an error shows it. A text needs quotes only if it is JSON itself
        #[arg(allow_hyphen_values = true)]
        key: String,
    },
    /// Let the next start withdraw the batches that no sink has committed, and plan their input again
    Replan(Place),
    /// Print the records of the batch that fails or hangs, each with its origin
    Records(Place),
    /// Let a Python program read JSON as in a directory of this release, from its next start on. Stop it gracefully first
    ParseLike {
        #[command(flatten)]
        place: Place,
        /// As the page on upgrades names it
        release: String,
    },
    /// Take back an order that is not carried out yet
    Cancel {
        #[command(flatten)]
        place: Place,
        /// As `millpond orders` shows it
        id: String,
    },
    /// List all orders, with their outcomes
    Orders(Place),
}

#[derive(Args)]
pub(crate) struct Place {
    /// The directory that the program passes to .directory(path); or HOST:PORT/APPLICATION for a cluster
    directory: String,
    /// The task of the cluster
    #[arg(long)]
    task: Option<u32>,
    /// A property of the Kafka client, for example for TLS
    #[arg(long, value_name = "KEY=VALUE")]
    setting: Vec<String>,
}

pub(crate) fn run(command: Command) -> Result<ExitCode> {
    let (Place { directory, task, setting }, order) = match command {
        Command::Skip { place, source: Some(source), record: Some(record), .. } => {
            (place, Some(Order::Skip { source, record }))
        }
        Command::Skip { place, at_most, unanswered: true, .. } => (place, Some(Order::SkipUnanswered { at_most })),
        Command::Skip { place, at_most, .. } => (place, Some(Order::SkipFailing { at_most })),
        Command::Seek { place, source, to } => (place, Some(seek(source, &to)?)),
        Command::Forget { place, operator, key } => (place, Some(Order::Forget { operator, key })),
        Command::Replan(place) => (place, Some(Order::Replan)),
        Command::Records(Place { directory, task: None, .. }) => return records(Path::new(&directory)),
        Command::Records(place) => (place, Some(Order::Records)),
        Command::ParseLike { place, release } => (place, Some(Order::ParseLike { release })),
        Command::Cancel { place, id } => (place, Some(Order::Cancel { id })),
        Command::Orders(place) => (place, None),
    };
    let orders = match (cluster::split(&directory), task, order) {
        (None, None, Some(order)) => vec![order.give(&directory)?],
        (None, None, None) => orders::list(&directory)?,
        (Some((brokers, application)), Some(task), Some(order)) => {
            vec![cluster::give(brokers, application, task, order, &setting)?]
        }
        (Some((brokers, application)), _, None) => cluster::orders(brokers, application, &setting)?,
        _ => return Err(Error::configuration("an order for a cluster needs both HOST:PORT/APPLICATION and --task")),
    };
    for order in orders.iter().filter(|order| task.is_none() || order.task == task) {
        print(&format!("{}\n", printable::lines(order)))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the list that the application has written, and deletes it. One that runs has six seconds to write it.
fn records(directory: &Path) -> Result<ExitCode> {
    let path = directory.join(orders::RECORDS_FILE);
    if !path.exists() {
        Order::Records.give(directory)?;
    }
    (0..60).take_while(|_| !path.exists()).for_each(|_| std::thread::sleep(Duration::from_millis(100)));
    if !path.exists() {
        return Err(Error::configuration(
            "only the application can read its records, and none runs that is stuck. It has the order: start it, and repeat this command",
        ));
    }
    let cannot = |error| Error::configuration(format!("cannot use {}", path.display())).with_source(error);
    let list = BufReader::new(std::fs::File::open(&path).map_err(cannot)?);
    std::fs::remove_file(&path).map_err(cannot)?;
    for line in list.lines() {
        print(&format!("{}\n", printable::lines(line.map_err(cannot)?)))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn seek(source: String, to: &str) -> Result<Order> {
    let time_ms = || humantime::parse_rfc3339(to).ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok();
    let target = match to.rsplit_once('@') {
        Some((partition, offset)) => offset.parse().ok().map(|offset| (Some(partition.into()), SeekTo::Offset(offset))),
        None => time_ms().map(|ms| (None, SeekTo::TimeMs(ms))),
    };
    let wrong = || {
        format!(
            "--to needs an offset such as orders/3@1500, or a time in UTC such as 2026-03-01T12:00:00Z, but it is `{to}`"
        )
    };
    target.map(|(partition, to)| Order::Seek { source, partition, to }).ok_or_else(|| Error::configuration(wrong()))
}
