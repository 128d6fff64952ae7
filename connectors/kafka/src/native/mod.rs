//! The only unsafe code of this crate: librdkafka features that rdkafka does not offer, or offers only record by
//! record.
//!
//! - `admin`: new topics, and the client's rights
//! - `brokers`: the brokers that a client knows, and its token
//! - `fetch`: fetches in batches
//! - `describe`: topic ids and settings, cluster ids, consumer groups, and the deletion of records
//! - `produce`: produces in batches

#![allow(unsafe_code)]

mod admin;
mod brokers;
mod describe;
mod fetch;
mod produce;

pub(crate) use admin::{NewTopic, Right, Rights, create_topic, group_rights, topic_rights};
pub(crate) use brokers::{HasHandle, knows_no_broker, set_token, tell_brokers};
pub(crate) use describe::{
    TopicInfo, TopicSettings, cached_high_watermark, delete_records, describe_cluster, describe_topics, has_members,
    topic_settings,
};
pub(crate) use fetch::{FetchQueue, Fetched};
pub(crate) use produce::Outputs;
