//! Asks the cluster for the partitions of a source, and each leader for their ends, on behalf of watermarks.

use std::time::Duration;

use millpond_connector::Result;
use millpond_connector::source::SourceStart;
use millpond_connector::source::partitioned::survey::Surveyor;
use rdkafka::Offset;

use super::discovery::{Discovery, offsets};
use super::options::Options;
use super::queues::Key;
use super::topics::keys;
use crate::client::{Consumer, Reports};
use crate::create::create;

/// Time limit of each of the two requests.
const LIMIT: Duration = Duration::from_secs(5);

/// Surveys have a client of their own. On the connections that fetch, each request would wait behind a long poll.
pub(super) fn surveyor(options: &Options, start: &SourceStart) -> Result<Surveyor<Key>> {
    let discovery = Discovery::new(options)?;
    let reports = Reports::new(format!("survey of source `{}`", start.name));
    let consumer: Consumer = create(&options.client(&start.application, 0, LIMIT), reports)?;
    Surveyor::start(start, move || {
        let keys: Vec<Key> = keys(&discovery.topics(&consumer, LIMIT)?).collect();
        let ends = offsets(&consumer, &keys, Offset::End, LIMIT)?;
        Ok(keys.into_iter().zip(ends).collect())
    })
}
