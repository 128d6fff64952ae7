//! The only unsafe code of this crate: librdkafka features that rdkafka does not offer, or offers only record by
//! record.
//!
//! - `brokers`: the brokers that a client knows
//! - `fetch`: fetches in batches
//! - `describe`: topic ids, cluster ids and consumer groups
//! - `produce`: produces in batches

#![allow(unsafe_code)]

mod brokers;
mod describe;
mod fetch;
mod produce;

pub(crate) use brokers::{HasHandle, knows_no_broker, tell_brokers};
pub(crate) use describe::{TopicInfo, cached_high_watermark, describe_cluster, describe_topics, has_members};
pub(crate) use fetch::{FetchQueue, Fetched};
pub(crate) use produce::Outputs;
