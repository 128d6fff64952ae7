//! Stops a source whose credentials are no longer accepted, for example after a password change or an expired
//! certificate. Credentials are only read at the start.

use std::time::{Duration, Instant};

use millpond_connector::{Error, ErrorKind, Result};

/// How long all brokers must reject the client before the source stops. Longer than a rolling restart with changed
/// settings takes.
const LIMIT: Duration = Duration::from_secs(120);
/// Maximum age of the last rejection. Without a recent one, the brokers may just be unavailable.
const RECENT: Duration = Duration::from_secs(30);

/// Since when the brokers have rejected the client.
#[derive(Debug, Default)]
pub(super) struct Refusal(Option<Refused>);

#[derive(Debug)]
struct Refused {
    since: Instant,
    last: Instant,
    reason: String,
}

impl Refusal {
    /// Records that a broker rejected the client.
    pub(super) fn refused(&mut self, now: Instant, reason: &str) {
        let refused = self.0.get_or_insert_with(|| Refused { since: now, last: now, reason: String::new() });
        (refused.last, refused.reason) = (now, reason.to_owned());
    }

    /// Records that a broker accepted the client.
    pub(super) fn let_in(&mut self) {
        self.0 = None;
    }

    /// Fails if all brokers have rejected the client for too long. Call it when no broker has answered.
    pub(super) fn check(&self, now: Instant, source: &str, brokers: &str) -> Result<()> {
        match &self.0 {
            Some(refused) if now - refused.since >= LIMIT && now - refused.last <= RECENT => Err(Error::new(
                ErrorKind::Configuration,
                format!(
                    "source `{source}`: the Kafka brokers {brokers} have refused the client for {LIMIT:?}: {}. Start again with credentials \
                     that they accept",
                    refused.reason
                ),
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_no_broker_lets_in_for_long_stops() {
        let (mut refusal, start) = (Refusal::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let is_over = |refusal: &Refusal, seconds| refusal.check(at(seconds), "in", "b:1").is_err();
        assert!(!is_over(&refusal, 1000), "never refused");
        refusal.refused(at(0), "wrong password");
        assert!(!is_over(&refusal, 60), "brokers may be restarting with other settings");
        assert!(!is_over(&refusal, 1000), "away since, which is waited for");
        refusal.refused(at(110), "wrong password");
        let error = refusal.check(at(121), "in", "b:1").expect_err("refused all the time");
        assert!(error.kind() == ErrorKind::Configuration && error.to_string().contains("wrong password"), "{error}");
        refusal.let_in();
        assert!(!is_over(&refusal, 121), "one broker lets it in");
    }
}
