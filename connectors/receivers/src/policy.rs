//! What all receivers do about lost records, large records and refusals.
#![cfg_attr(not(all(feature = "kinesis", feature = "mqtt")), allow(dead_code, reason = "each source uses a part"))]

use std::fmt::Display;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_connector::incidents::Incident;
use millpond_connector::remedy::SKIP;
use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::{Error, ErrorKind, Result};

pub(crate) type Handle = millpond_connector::source::ReceiverHandle<OwnedRecord>;

/// Maximum size of a record. The log takes groups of up to 8 MiB.
pub(crate) const RECORD_LIMIT_BYTES: usize = 3 << 20;
/// Records are stored together until they have this size.
pub(crate) const GROUP_BYTES: usize = 4 << 20;
/// More than the log needs for a record or a header besides its content.
const OVERHEAD_BYTES: usize = 32;
/// How long a server that has accepted the source may refuse it, for example while permissions are replaced.
const REFUSAL_LIMIT: Duration = Duration::from_secs(5 * 60);

/// Returns whether an error stops the pipeline, because another attempt cannot cure it.
pub(crate) fn is_fatal(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Configuration | ErrorKind::Restore)
}

pub(crate) fn retry(what: impl Display) -> Error {
    Error::new(ErrorKind::Retry, what.to_string())
}

/// Runs `receive` on a new thread. Its error restarts the receiver, unless it is fatal.
pub(crate) fn spawn(
    handle: &Handle,
    name: &str,
    receive: impl FnOnce(&Handle) -> Result<()> + Send + 'static,
) -> Option<JoinHandle<()>> {
    handle.spawn(name, |handle| match receive(handle) {
        Err(error) if is_fatal(&error) => {
            handle.fail(error);
            Ok(())
        }
        outcome => outcome,
    })
}

/// Decides whether a refusal, such as a denied access, is fatal: at once if the server has never accepted the source.
#[derive(Default)]
pub(crate) struct Access {
    was_granted: bool,
    refused_since: Option<Instant>,
}

impl Access {
    pub(crate) fn granted(&mut self) {
        *self = Access { was_granted: true, refused_since: None };
    }

    pub(crate) fn refused(&mut self, what: impl Display, now: Instant) -> Error {
        let may_pass = self.was_granted && now - *self.refused_since.get_or_insert(now) < REFUSAL_LIMIT;
        if may_pass { retry(what) } else { Error::configuration(what.to_string()) }
    }
}

/// Applies `on_data_loss` to a gap. Its size is unknown, so it counts as one record.
pub(crate) fn gap(handle: &Handle, policy: DataLoss, what: impl Display) -> Result<()> {
    lose(handle, policy, "on_data_loss", what)
}

/// Reports that records may be missing, or come twice.
pub(crate) fn unknown_position(handle: &Handle, what: impl Display) {
    handle.incidents().note(Incident::UnknownPosition, 1, &what);
    handle.report_error(what);
}

/// Applies `on_large_record`.
pub(crate) fn too_large(handle: &Handle, policy: DataLoss, what: impl Display) -> Result<()> {
    lose(handle, policy, "on_large_record", what)
}

fn lose(handle: &Handle, policy: DataLoss, setting: &str, what: impl Display) -> Result<()> {
    if policy == DataLoss::Stop {
        return Err(Error::new(ErrorKind::Restore, format!("{what}. To accept the loss, set {setting}{SKIP}")));
    }
    handle.report_loss(1, format_args!("{what}; skipped"));
    Ok(())
}

/// Returns an upper bound of a record's size in the log.
pub(crate) fn size(record: &OwnedRecord) -> usize {
    let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
    let headers = record.headers.iter().map(|(name, value)| OVERHEAD_BYTES + name.len() + length(value));
    OVERHEAD_BYTES + record.topic.len() + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Stores records durably, in groups that the log takes. Stores none if a large one stops the pipeline.
pub(crate) fn store_all(handle: &Handle, records: Vec<OwnedRecord>, on_large: DataLoss) -> Result<()> {
    for bytes in records.iter().map(size).filter(|bytes| *bytes > RECORD_LIMIT_BYTES) {
        too_large(handle, on_large, format_args!("a record of {bytes} bytes is larger than 3 MiB"))?;
    }
    let (mut group, mut bytes) = (Vec::new(), 0);
    for record in records.into_iter().filter(|record| size(record) <= RECORD_LIMIT_BYTES) {
        bytes += size(&record);
        group.push(record);
        if bytes >= GROUP_BYTES {
            handle.store_group(&std::mem::take(&mut group))?;
            bytes = 0;
        }
    }
    if group.is_empty() { Ok(()) } else { handle.store_group(&group) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_fatal_at_the_start_or_when_it_lasts() {
        let (mut access, now) = (Access::default(), Instant::now());
        assert!(is_fatal(&access.refused("denied", now)));
        for began in [now, now + 2 * REFUSAL_LIMIT] {
            access.granted();
            assert!(!is_fatal(&access.refused("denied", began)));
            assert!(is_fatal(&access.refused("denied", began + REFUSAL_LIMIT)));
        }
    }
}
