//! Names of earlier releases, which forward to the current ones.

#![allow(deprecated)]

use std::time::Duration;

use millpond_connector::source::DataLoss;

use crate::{KafkaSink, KafkaSource};

#[deprecated(note = "use `InspectKafka`")]
#[doc(hidden)]
pub mod inspect {
    #[deprecated(note = "use `InspectKafka`")]
    #[doc(hidden)]
    pub fn describe_position(bytes: &[u8]) -> Option<String> {
        crate::describe::describe_position(bytes)
    }

    #[deprecated(note = "use `InspectKafka`")]
    #[doc(hidden)]
    pub fn describe_sink(remembered: &[u8]) -> Option<String> {
        crate::describe::describe_sink(remembered)
    }
}

#[deprecated(note = "use `DataLoss`")]
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lost {
    #[default]
    Stop,
    LogAndSkip,
}

impl<D> KafkaSource<D> {
    #[deprecated(note = "use `skip_malformed`")]
    #[doc(hidden)]
    pub fn skip_refused(self) -> Self {
        self.skip_malformed()
    }

    #[deprecated(note = "use `keep_records_in_log`")]
    #[doc(hidden)]
    pub fn log_content(self) -> Self {
        self.keep_records_in_log()
    }

    #[deprecated(note = "use `broker_timeout`")]
    #[doc(hidden)]
    pub fn wait_for_broker(self, limit: Duration) -> Self {
        self.broker_timeout(limit)
    }

    #[deprecated(note = "use `discovery_interval`")]
    #[doc(hidden)]
    pub fn discover_every(self, interval: Duration) -> Self {
        self.discovery_interval(interval)
    }

    #[deprecated(note = "use `on_data_loss`")]
    #[doc(hidden)]
    pub fn on_lost_range(self, policy: Lost) -> Self {
        self.on_data_loss(match policy {
            Lost::Stop => DataLoss::Stop,
            Lost::LogAndSkip => DataLoss::Skip,
        })
    }
}

impl KafkaSink {
    #[deprecated(note = "use `broker_timeout`")]
    #[doc(hidden)]
    pub fn wait_for_broker(self, limit: Duration) -> Self {
        self.broker_timeout(limit)
    }
}
