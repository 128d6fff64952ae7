//! Creates topics with the broker's reason for a refusal, and asks what the client may do.

use std::ffi::{CStr, CString};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_admin_op_t as Operation;
use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};

use super::describe::{TopicSettings, ask, outcome};

#[derive(Clone)]
pub(crate) struct NewTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) partitions: i32,
    /// `None`: the cluster's default.
    pub(crate) replicas: Option<u16>,
    pub(crate) settings: TopicSettings,
}

/// Creates a topic, or with `is_trial` only asks whether it could. Returns the refusal, if any.
pub(crate) fn create_topic<C: ClientContext>(
    client: &Client<C>,
    topic: &NewTopic<'_>,
    is_trial: bool,
    limit: Duration,
) -> KafkaResult<Option<(Code, String)>> {
    let texts = topic.settings.iter().map(|(key, value)| Ok((CString::new(&**key)?, CString::new(&**value)?)));
    let (name, settings, mut why) = (CString::new(topic.name)?, texts.collect::<KafkaResult<Vec<_>>>()?, [0; 128]);
    let replicas = topic.replicas.map_or(-1, i32::from);
    // SAFETY: the calls copy their arguments, and the length is that of the buffer. The request is destroyed once. A successful answer
    // contains its result, with the returned count, which lives as long as the event. A reason may be null.
    unsafe {
        let mut new = rd::rd_kafka_NewTopic_new(name.as_ptr(), topic.partitions, replicas, why.as_mut_ptr(), why.len());
        if new.is_null() {
            return Ok(Some((Code::InvalidArgument, CStr::from_ptr(why.as_ptr()).to_string_lossy().into_owned())));
        }
        for (key, value) in &settings {
            rd::rd_kafka_NewTopic_set_config(new, key.as_ptr(), value.as_ptr());
        }
        let answer = ask(client, Operation::RD_KAFKA_ADMIN_OP_CREATETOPICS, limit, |handle, options, queue| {
            rd::rd_kafka_AdminOptions_set_validate_only(options, is_trial.into(), why.as_mut_ptr(), why.len());
            rd::rd_kafka_CreateTopics(handle, &mut new, 1, options, queue);
            rd::rd_kafka_NewTopic_destroy(new);
        })?;
        let result = rd::rd_kafka_event_CreateTopics_result(answer.0);
        let result = first(|count| rd::rd_kafka_CreateTopics_result_topics(result, count))?;
        let (code, why) =
            (rd::rd_kafka_topic_result_error(result).into(), rd::rd_kafka_topic_result_error_string(result));
        let why = if why.is_null() { String::new() } else { CStr::from_ptr(why).to_string_lossy().into_owned() };
        Ok((code != Code::NoError).then_some((code, why)))
    }
}

/// An operation, with its name and number in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    Read = 3,
    Write = 4,
    Delete = 6,
    Describe = 8,
    DescribeConfigs = 10,
}

/// What a client may do with a resource.
pub(crate) enum Rights {
    Unknown,
    /// Not even Describe, which follows from Read, Write and Delete.
    Hidden,
    Listed(Vec<u32>),
}

impl Rights {
    pub(crate) fn has(&self, right: Right) -> Option<bool> {
        match self {
            Rights::Hidden if right != Right::DescribeConfigs => Some(false),
            // A service that describes the resource and does not list that right keeps no lists.
            Rights::Listed(all) if all.contains(&(Right::Describe as u32)) => Some(all.contains(&(right as u32))),
            _ => None,
        }
    }

    fn of(answer: KafkaResult<Vec<u32>>) -> Rights {
        match answer.map_err(|error| error.rdkafka_error_code()) {
            Ok(listed) => Rights::Listed(listed),
            Err(Some(Code::TopicAuthorizationFailed | Code::GroupAuthorizationFailed)) => Rights::Hidden,
            Err(_) => Rights::Unknown,
        }
    }
}

/// Returns the rights on a topic. They are unknown if it does not exist.
pub(crate) fn topic_rights<C: ClientContext>(client: &Client<C>, topic: &str, limit: Duration) -> Rights {
    // SAFETY: as in `create_topic`.
    Rights::of(CString::new(topic).map_err(KafkaError::from).and_then(|name| unsafe {
        let answer = ask(client, Operation::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS, limit, |handle, options, queue| {
            let topics = rd::rd_kafka_TopicCollection_of_topic_names(&mut name.as_ptr(), 1);
            rd::rd_kafka_AdminOptions_set_include_authorized_operations(options, 1);
            rd::rd_kafka_DescribeTopics(handle, topics, options, queue);
            rd::rd_kafka_TopicCollection_destroy(topics);
        })?;
        let result = rd::rd_kafka_event_DescribeTopics_result(answer.0);
        let topic = first(|count| rd::rd_kafka_DescribeTopics_result_topics(result, count))?;
        listed(rd::rd_kafka_TopicDescription_error(topic), |count| {
            rd::rd_kafka_TopicDescription_authorized_operations(topic, count)
        })
    }))
}

pub(crate) fn group_rights<C: ClientContext>(client: &Client<C>, group: &str, limit: Duration) -> Rights {
    // SAFETY: as in `create_topic`.
    Rights::of(CString::new(group).map_err(KafkaError::from).and_then(|name| unsafe {
        let answer =
            ask(client, Operation::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS, limit, |handle, options, queue| {
                rd::rd_kafka_AdminOptions_set_include_authorized_operations(options, 1);
                rd::rd_kafka_DescribeConsumerGroups(handle, &mut name.as_ptr(), 1, options, queue);
            })?;
        let result = rd::rd_kafka_event_DescribeConsumerGroups_result(answer.0);
        let group = first(|count| rd::rd_kafka_DescribeConsumerGroups_result_groups(result, count))?;
        let error = rd::rd_kafka_ConsumerGroupDescription_error(group);
        listed(error, |count| rd::rd_kafka_ConsumerGroupDescription_authorized_operations(group, count))
    }))
}

/// # Safety
/// `array` must return an array with the count that it sets.
unsafe fn first<T>(array: impl FnOnce(*mut usize) -> *mut *const T) -> KafkaResult<*const T> {
    let mut count = 0;
    let array = array(&mut count);
    // SAFETY: guaranteed by the caller.
    if count == 0 { Err(KafkaError::Global(Code::BadMessage)) } else { Ok(unsafe { *array }) }
}

/// # Safety
/// As for [`first`]. The error must be null or alive.
unsafe fn listed(
    error: *const rd::rd_kafka_error_t,
    array: impl FnOnce(*mut usize) -> *const rd::rd_kafka_AclOperation_t,
) -> KafkaResult<Vec<u32>> {
    // SAFETY: guaranteed by the caller. A null error has the code of success.
    unsafe {
        outcome(rd::rd_kafka_error_code(error))?;
        let mut count = 0;
        let array = array(&mut count);
        Ok((0..if array.is_null() { 0 } else { count }).map(|at| *array.add(at) as u32).collect())
    }
}
