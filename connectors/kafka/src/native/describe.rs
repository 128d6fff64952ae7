//! librdkafka calls that rdkafka does not wrap, or only for an admin client with threads of its own: topic ids and settings, cluster
//! ids, consumer groups, cached partition ends, and the deletion of records.

use std::collections::BTreeMap;
use std::ffi::{CStr, CString};
use std::ptr;
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::client::{Client, ClientContext};
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode as Code};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use rdkafka::types::RDKafkaRespErr;

use crate::position::TopicId;

/// How long a request waits for its answer before the client asks which brokers there are.
const TURN_MS: i32 = 500;

/// Description of a topic by the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct TopicInfo {
    pub(crate) name: String,
    pub(crate) id: TopicId,
    pub(crate) partitions: Vec<i32>,
    /// Partitions that currently have no leader.
    pub(crate) leaderless: Vec<i32>,
    /// Smallest replica count of any partition.
    pub(crate) replicas: usize,
    /// Why the cluster could not describe the topic, for example unknown or not authorized.
    pub(crate) error: Option<Code>,
}

/// A queue for a single answer.
struct AnswerQueue(*mut rd::rd_kafka_queue_t);

impl Drop for AnswerQueue {
    fn drop(&mut self) {
        // SAFETY: created by `rd_kafka_queue_new`, destroyed once. librdkafka drops answers that arrive later.
        unsafe { rd::rd_kafka_queue_destroy(self.0) }
    }
}

/// An answer. Everything read from it is copied before it is dropped.
pub(super) struct Answer(pub(super) *mut rd::rd_kafka_event_t);

impl Drop for Answer {
    fn drop(&mut self) {
        // SAFETY: returned by `rd_kafka_queue_poll`, which transfers ownership; destroyed once.
        unsafe { rd::rd_kafka_event_destroy(self.0) }
    }
}

/// Options of a request.
struct Options(*mut rd::rd_kafka_AdminOptions_t);

impl Drop for Options {
    fn drop(&mut self) {
        // SAFETY: created by `rd_kafka_AdminOptions_new`, destroyed once.
        unsafe { rd::rd_kafka_AdminOptions_destroy(self.0) }
    }
}

/// Sends one admin request and waits for the answer.
pub(super) fn ask<C: ClientContext>(
    client: &Client<C>,
    operation: rd::rd_kafka_admin_op_t,
    limit: Duration,
    request: impl FnOnce(*mut rd::rd_kafka_t, *mut rd::rd_kafka_AdminOptions_t, *mut rd::rd_kafka_queue_t),
) -> KafkaResult<Answer> {
    let limit_ms = limit.as_millis().clamp(1, 300_000) as i32;
    let handle = client.native_ptr();
    let mut text = [0; 128];
    // SAFETY: the client outlives the call, so its handle is valid. Both functions never fail for valid operations, and
    // the length is that of the buffer.
    let (options, queue) = unsafe {
        let options = Options(rd::rd_kafka_AdminOptions_new(handle, operation));
        let code = rd::rd_kafka_AdminOptions_set_request_timeout(options.0, limit_ms, text.as_mut_ptr(), text.len());
        debug_assert_eq!(code, RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR);
        // How long a broker may wait for its replicas. Requests that change nothing refuse the option.
        rd::rd_kafka_AdminOptions_set_operation_timeout(options.0, limit_ms, text.as_mut_ptr(), text.len());
        (options, AnswerQueue(rd::rd_kafka_queue_new(handle)))
    };
    request(handle, options.0, queue.0);
    // The answer arrives within the request's own limit; the extra second covers the delivery.
    let mut turns = 0..=(limit_ms + 1000) / TURN_MS;
    let answer = loop {
        turns.next().ok_or(KafkaError::AdminOp(Code::OperationTimedOut))?;
        // SAFETY: the queue is alive.
        let event = unsafe { rd::rd_kafka_queue_poll(queue.0, TURN_MS) };
        if !event.is_null() {
            break Answer(event);
        }
        // librdkafka waits for the broker that the last metadata called the controller, even if it has died since. New metadata
        // names a live one. If there is none, the request times out.
        let _ = describe_cluster(client, Duration::from_millis(TURN_MS as u64));
    };
    // SAFETY: the event lives as long as `answer`.
    outcome(unsafe { rd::rd_kafka_event_error(answer.0) }).map(|()| answer)
}

pub(super) fn outcome(code: RDKafkaRespErr) -> KafkaResult<()> {
    if code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
        Ok(())
    } else {
        // `AdminOp` would hide the code.
        Err(KafkaError::Global(code.into()))
    }
}

/// Returns the id of the cluster that a client is connected to. Always asks a broker.
///
/// Uses a plain metadata request: `DescribeCluster` of librdkafka 2.12 aborts the process if the answer lists no
/// broker, which happens when a broker has lost its controller.
pub(crate) fn describe_cluster<C: ClientContext>(client: &Client<C>, limit: Duration) -> KafkaResult<String> {
    let limit_ms = limit.as_millis().clamp(1, 300_000) as i32;
    let handle = client.native_ptr();
    // SAFETY: the client outlives the call, so its handle is valid. The metadata is only set on success, and then
    // destroyed once. The id is a string that is copied here and freed once.
    unsafe {
        let mut metadata = ptr::null();
        let code = rd::rd_kafka_metadata(handle, 0, ptr::null_mut(), &mut metadata, limit_ms);
        if code != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
            return Err(KafkaError::Global(code.into()));
        }
        rd::rd_kafka_metadata_destroy(metadata);
        let id = rd::rd_kafka_clusterid(handle, 0);
        if id.is_null() {
            return Ok(String::new());
        }
        let text = CStr::from_ptr(id).to_string_lossy().into_owned();
        rd::rd_kafka_mem_free(handle, id.cast());
        Ok(text)
    }
}

/// Describes topics by name. The description of a topic that does not exist has its `error` set.
pub(crate) fn describe_topics<C: ClientContext>(
    client: &Client<C>,
    names: &[String],
    limit: Duration,
) -> KafkaResult<Vec<TopicInfo>> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let names = names.iter().map(|name| CString::new(&**name)).collect::<Result<Vec<_>, _>>()?;
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();
    // SAFETY: the strings outlive the call, which copies them.
    let collection = unsafe { rd::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len()) };
    let operation = rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    // SAFETY: all four are valid for the call, which copies the collection. The collection is destroyed once, after the
    // call.
    let answer = ask(client, operation, limit, |handle, options, queue| unsafe {
        rd::rd_kafka_DescribeTopics(handle, collection, options, queue);
        rd::rd_kafka_TopicCollection_destroy(collection);
    })?;
    // SAFETY: a successful answer to DescribeTopics contains its result. The arrays have the returned counts.
    // Everything lives as long as the event and is copied here.
    unsafe {
        let result = rd::rd_kafka_event_DescribeTopics_result(answer.0);
        if result.is_null() {
            return Ok(Vec::new());
        }
        let mut count = 0;
        let topics = rd::rd_kafka_DescribeTopics_result_topics(result, &mut count);
        Ok((0..count).map(|at| topic_info(*topics.add(at))).collect())
    }
}

/// # Safety
/// The description must be alive.
unsafe fn topic_info(topic: *const rd::rd_kafka_TopicDescription_t) -> TopicInfo {
    // SAFETY: guaranteed by the caller. A name is never null; an id and an error may be.
    unsafe {
        let name = CStr::from_ptr(rd::rd_kafka_TopicDescription_name(topic)).to_string_lossy().into_owned();
        let error = rd::rd_kafka_TopicDescription_error(topic);
        let code = match error.is_null() {
            true => RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR,
            false => rd::rd_kafka_error_code(error),
        };
        let id = rd::rd_kafka_TopicDescription_topic_id(topic);
        let id = match id.is_null() {
            true => TopicId::default(),
            false => TopicId::from_bits(
                rd::rd_kafka_Uuid_most_significant_bits(id),
                rd::rd_kafka_Uuid_least_significant_bits(id),
            ),
        };
        let mut count = 0;
        let partitions = rd::rd_kafka_TopicDescription_partitions(topic, &mut count);
        let count = if partitions.is_null() { 0 } else { count };
        let mut info = TopicInfo { name, id, ..TopicInfo::default() };
        for at in 0..count {
            let partition = *partitions.add(at);
            let number = rd::rd_kafka_TopicPartitionInfo_partition(partition);
            info.partitions.push(number);
            let leader = rd::rd_kafka_TopicPartitionInfo_leader(partition);
            if leader.is_null() || rd::rd_kafka_Node_id(leader) < 0 {
                info.leaderless.push(number);
            }
            let mut replicas = 0;
            rd::rd_kafka_TopicPartitionInfo_replicas(partition, &mut replicas);
            info.replicas = if at == 0 { replicas } else { replicas.min(info.replicas) };
        }
        info.partitions.sort_unstable();
        info.error = (code != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR).then(|| code.into());
        info
    }
}

/// The settings of a topic by name, defaults included.
pub(crate) type TopicSettings = BTreeMap<String, String>;

/// Returns the settings of a topic that exists. Needs the right DescribeConfigs.
pub(crate) fn topic_settings<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    limit: Duration,
) -> KafkaResult<TopicSettings> {
    let (name, operation) = (CString::new(topic)?, rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS);
    if topic.is_empty() {
        return Err(KafkaError::Global(Code::InvalidTopic));
    }
    // SAFETY: a resource with a name is never null. The call copies it, and it is destroyed once, after the call.
    let answer = ask(client, operation, limit, |handle, options, queue| unsafe {
        let mut resource =
            rd::rd_kafka_ConfigResource_new(rd::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC, name.as_ptr());
        rd::rd_kafka_DescribeConfigs(handle, &mut resource, 1, options, queue);
        rd::rd_kafka_ConfigResource_destroy(resource);
    })?;
    let (mut settings, mut count) = (TopicSettings::new(), 0);
    // SAFETY: a successful answer to DescribeConfigs contains its result. The arrays have the returned counts. A name is never null,
    // and a value may be. Everything lives as long as the event and is copied here.
    unsafe {
        let result = rd::rd_kafka_event_DescribeConfigs_result(answer.0);
        let resources = rd::rd_kafka_DescribeConfigs_result_resources(result, &mut count);
        for resource in (0..count).map(|at| *resources.add(at)) {
            let code = rd::rd_kafka_ConfigResource_error(resource);
            if code != RDKafkaRespErr::RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART {
                outcome(code)?;
            }
            let entries = rd::rd_kafka_ConfigResource_configs(resource, &mut count);
            for entry in (0..count).map(|at| *entries.add(at)) {
                let text = |text| CStr::from_ptr(text).to_string_lossy().into_owned();
                let value = rd::rd_kafka_ConfigEntry_value(entry);
                if !value.is_null() {
                    settings.insert(text(rd::rd_kafka_ConfigEntry_name(entry)), text(value));
                }
            }
        }
    }
    // The broker does not know the new topic yet, and can be asked again.
    if settings.is_empty() { Err(KafkaError::Global(Code::LeaderNotAvailable)) } else { Ok(settings) }
}

/// Deletes the records of a partition before an offset.
pub(crate) fn delete_records<C: ClientContext>(
    client: &Client<C>,
    topic: &str,
    partition: i32,
    offset: i64,
    limit: Duration,
) -> KafkaResult<()> {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, Offset::Offset(offset))?;
    let operation = rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DELETERECORDS;
    // SAFETY: the request copies the list, and the call copies the request, which is destroyed once, after the call.
    let answer = ask(client, operation, limit, |handle, options, queue| unsafe {
        let mut request = rd::rd_kafka_DeleteRecords_new(list.ptr());
        rd::rd_kafka_DeleteRecords(handle, &mut request, 1, options, queue);
        rd::rd_kafka_DeleteRecords_destroy(request);
    })?;
    // SAFETY: a successful answer to DeleteRecords contains a list with `cnt` elements, which lives as long as the event.
    unsafe {
        let deleted = &*rd::rd_kafka_DeleteRecords_result_offsets(rd::rd_kafka_event_DeleteRecords_result(answer.0));
        (0..deleted.cnt as usize).try_for_each(|at| outcome((*deleted.elems.add(at)).err))
    }
}

/// Returns whether a consumer group has members. Returns false if the cluster does not list the group, because of
/// missing permissions or an unavailable broker.
pub(crate) fn has_members<C: ClientContext>(client: &Client<C>, group: &str, limit: Duration) -> KafkaResult<bool> {
    use rd::rd_kafka_consumer_group_state_t as state;
    let operation = rd::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS;
    // SAFETY: all three are valid for the call.
    let answer = ask(client, operation, limit, |handle, options, queue| unsafe {
        rd::rd_kafka_ListConsumerGroups(handle, options, queue);
    })?;
    // SAFETY: a successful answer to ListConsumerGroups contains its result. The array has the returned count. The
    // array and the names, which are never null, live as long as the event.
    unsafe {
        let result = rd::rd_kafka_event_ListConsumerGroups_result(answer.0);
        if result.is_null() {
            return Ok(false);
        }
        let mut count = 0;
        let groups = rd::rd_kafka_ListConsumerGroups_result_valid(result, &mut count);
        let mut states = (0..count).map(|at| *groups.add(at)).filter_map(|listed| {
            let name = CStr::from_ptr(rd::rd_kafka_ConsumerGroupListing_group_id(listed));
            (name.to_bytes() == group.as_bytes()).then(|| rd::rd_kafka_ConsumerGroupListing_state(listed))
        });
        Ok(states.any(|found| {
            !matches!(
                found,
                state::RD_KAFKA_CONSUMER_GROUP_STATE_EMPTY
                    | state::RD_KAFKA_CONSUMER_GROUP_STATE_DEAD
                    | state::RD_KAFKA_CONSUMER_GROUP_STATE_UNKNOWN
            )
        }))
    }
}

/// Returns the high watermark from the latest fetch response; `None` before the first. Makes no request.
pub(crate) fn cached_high_watermark<C: ConsumerContext>(
    consumer: &BaseConsumer<C>,
    topic: &str,
    partition: i32,
) -> Option<i64> {
    let name = CString::new(topic).ok()?;
    let (mut low, mut high) = (-1, -1);
    // SAFETY: client and name are alive, and the numbers are written before the call returns.
    let code = unsafe {
        let client = consumer.client().native_ptr();
        rd::rd_kafka_get_watermark_offsets(client, name.as_ptr(), partition, &mut low, &mut high)
    };
    (code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR && high >= 0).then_some(high)
}
