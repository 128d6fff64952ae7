//! Asks the cluster for the partitions of a source, and each leader for their ends, on behalf of watermarks and tables.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use millpond_connector::Result;
use millpond_connector::source::SourceStart;
use millpond_connector::source::partitioned::load::Load;
use millpond_connector::source::partitioned::survey::{Survey, Surveyor};
use rdkafka::Offset;

use super::discovery::{Discovery, offsets};
use super::options::{Options, Subscription};
use super::queues::Key;
use super::topics::keys;
use crate::client::{Consumer, Reports};
use crate::create::create;

/// Time limit of each of the two requests.
const LIMIT: Duration = Duration::from_secs(5);

pub(super) fn surveyor(options: &Options, start: &SourceStart) -> Result<Surveyor<Key>> {
    Surveyor::start(start, connect(options, &start.name, &start.application)?)
}

pub(super) fn load(options: &Options, start: &SourceStart) -> Load<Key> {
    // The last stable offset can be below committed rows: their marker comes later, or another transaction is open.
    let options = Options { read_uncommitted: true, ..options.clone() };
    let (name, application) = (start.name.clone(), start.application.clone());
    let kept = Mutex::new((false, None));
    Load::new(&start.events, move || {
        let (has_asked, client) = &mut *kept.lock().unwrap_or_else(PoisonError::into_inner);
        let survey = client.take().map_or_else(|| connect(&options, &name, &application), Ok)?;
        let ends = survey()?;
        // Most tables ask only once.
        *client = std::mem::replace(has_asked, true).then_some(survey);
        Ok(ends)
    })
}

/// Surveys have a client of their own. On the connections that fetch, each request would wait behind a long poll.
fn connect(options: &Options, name: &str, application: &str) -> Result<impl Fn() -> Result<Survey<Key>> + use<>> {
    let discovery = Discovery::new(options)?;
    let reports = Reports::new(format!("survey of source `{name}`"));
    let consumer: Consumer = create(&options.client(application, 0, LIMIT), reports)?;
    // Each request waits for several surveys of a shuffle, whose partition is known.
    let fixed: Option<Vec<Key>> = match &options.subscription {
        Subscription::Assigned(all) if options.is_shuffle => {
            Some(all.iter().map(|(topic, partition)| (topic.as_str().into(), *partition)).collect())
        }
        _ => None,
    };
    Ok(move || {
        let found = || discovery.topics(&consumer, LIMIT).map(|topics| keys(&topics).collect());
        let keys: Vec<Key> = fixed.clone().map_or_else(found, Ok)?;
        let ends = offsets(&consumer, &keys, Offset::End, LIMIT)?;
        Ok(keys.into_iter().zip(ends).collect())
    })
}
