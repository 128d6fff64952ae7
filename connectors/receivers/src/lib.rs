//! Sources that receive from servers without a log of their own: [`HttpSource`], [`MqttSource`], [`FlumeSource`] and
//! [`KinesisSource`].
//!
//! What they receive is written to the pipeline's log first, and acknowledged afterwards. Use the `millpond` crate with the
//! feature `http`, `mqtt`, `flume` or `kinesis`, which re-exports this one as `millpond::receivers`.

#[cfg(feature = "flume")]
mod flume;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "kinesis")]
mod kinesis;
#[cfg(feature = "mqtt")]
mod mqtt;
#[cfg(any(feature = "flume", feature = "http", feature = "kinesis", feature = "mqtt"))]
mod policy;

#[cfg(feature = "flume")]
pub use flume::{FlumeReceiver, FlumeSource};
#[cfg(feature = "http")]
pub use http::{HttpReceiver, HttpSource};
#[cfg(feature = "kinesis")]
pub use kinesis::{KinesisReceiver, KinesisSource};
#[cfg(feature = "mqtt")]
pub use mqtt::{MqttReceiver, MqttSource};

/// Adds the ways to choose a decoder, which create the source.
macro_rules! decoders {
    ($source:ident, $receiver:ident) => {
        impl $source {
            /// Decodes values as UTF-8 text.
            pub fn utf8(self) -> millpond_connector::source::ReceiverSource<$receiver, String> {
                self.source().utf8()
            }

            /// Decodes values as JSON.
            pub fn json<T: serde::de::DeserializeOwned + Send + 'static>(
                self,
            ) -> millpond_connector::source::ReceiverSource<$receiver, T> {
                self.source().json()
            }

            /// Returns the records as received.
            pub fn raw(
                self,
            ) -> millpond_connector::source::ReceiverSource<$receiver, millpond_connector::source::OwnedRecord> {
                self.source()
            }
        }
    };
}
#[cfg(any(feature = "flume", feature = "http", feature = "kinesis", feature = "mqtt"))]
use decoders;
