//! What a Kinesis source stores about its stream and its shards. Times are in ms since the epoch.

use millpond_connector::{Error, Result};

pub(super) const HOUR_MS: u64 = 60 * 60 * 1000;
/// No stream keeps its records for a shorter time.
pub(super) const SHORTEST_RETENTION_MS: u64 = 24 * HOUR_MS;

/// How far a shard was read.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Position {
    /// Sequence number of the last record; empty before the first one.
    pub(super) sequence: String,
    /// When that record arrived in the stream.
    pub(super) arrival_ms: Option<u64>,
    /// All records that arrived before this time were read. Version 1 does not have it.
    pub(super) complete_ms: Option<u64>,
    pub(super) is_at_end: bool,
}

impl Position {
    pub(super) fn encode(&self) -> String {
        match self.is_at_end {
            true => "end".into(),
            false => format!("v2,{},{},{}", self.sequence, text(self.arrival_ms), text(self.complete_ms)),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        let (sequence, arrival_ms, complete_ms) = match fields(bytes)?[..] {
            ["end"] => return Ok(Position { is_at_end: true, ..Position::default() }),
            [sequence] => (sequence, None, None),
            ["v2", sequence, arrival, complete] => (sequence, time(arrival)?, time(complete)?),
            _ => return Err(newer()),
        };
        let position = Position { sequence: sequence.into(), arrival_ms, complete_ms, is_at_end: false };
        if sequence.bytes().all(|byte| byte.is_ascii_digit()) { Ok(position) } else { Err(newer()) }
    }

    /// Returns whether a record was read already.
    pub(super) fn covers(&self, sequence: &str, arrival_ms: Option<u64>) -> bool {
        // Emulators reuse the numbers of expired records.
        let is_later = arrival_ms.zip(self.arrival_ms).is_some_and(|(this, last)| this > last.saturating_add(HOUR_MS));
        !is_later && (sequence.len(), sequence) <= (self.sequence.len(), &self.sequence)
    }

    /// Returns whether unread records can be old enough to expire.
    pub(super) fn is_at_risk(&self, now_ms: u64) -> bool {
        self.complete_ms.map_or(!self.sequence.is_empty(), |ms| now_ms.saturating_sub(ms) > SHORTEST_RETENTION_MS)
    }

    /// Returns whether unread records may have expired, for a position at risk whose last record is gone.
    pub(super) fn has_gap(&self, now_ms: u64, retention_ms: u64) -> bool {
        let is_kept = |time: Option<u64>| time.is_some_and(|ms| now_ms.saturating_sub(ms) <= retention_ms);
        // If the last record should still be there, the retention was raised after it had expired.
        !is_kept(self.complete_ms) || is_kept(self.arrival_ms)
    }
}

/// The first start on a stream. It applies to every shard that has not given a record yet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Origin {
    pub(super) started_ms: u64,
    /// Records that arrived earlier are not wanted.
    pub(super) from_ms: Option<u64>,
}

impl Origin {
    pub(super) fn encode(&self) -> String {
        format!("v2,{},{}", self.started_ms, text(self.from_ms))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        let ["v2", started, from] = fields(bytes)?[..] else { return Err(newer()) };
        Ok(Origin { started_ms: time(started)?.ok_or_else(newer)?, from_ms: time(from)? })
    }
}

fn fields(bytes: &[u8]) -> Result<Vec<&str>> {
    Ok(str::from_utf8(bytes).map_err(|_| newer())?.splitn(5, ',').collect())
}

fn text(time: Option<u64>) -> String {
    time.map_or(String::new(), |ms| ms.to_string())
}

fn time(text: &str) -> Result<Option<u64>> {
    (!text.is_empty()).then(|| text.parse().map_err(|_| newer())).transpose()
}

fn newer() -> Error {
    Error::newer_format("a position of a Kinesis source", "form")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_come_back_as_stored() {
        for text in ["end", "v2,4711,5,6", "v2,,,6", "v2,4711,,"] {
            assert_eq!(Position::decode(text.as_bytes()).unwrap().encode(), text);
        }
        assert_eq!(Position::decode(b"4711").unwrap().encode(), "v2,4711,,");
        for text in ["v2,5,", "v2,5,6"] {
            assert_eq!(Origin::decode(text.as_bytes()).unwrap().encode(), text);
        }
    }

    #[test]
    fn a_later_form_of_position_is_called_newer() {
        for text in ["4711/2", "v3,4711,5,6", "v2,4711,5,6,7"] {
            for error in [Position::decode(text.as_bytes()).unwrap_err(), Origin::decode(text.as_bytes()).unwrap_err()]
            {
                assert!(error.to_string().contains("was written by a newer Millpond"), "{error}");
            }
        }
    }
}
