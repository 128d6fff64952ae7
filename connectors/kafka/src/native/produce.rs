//! Produces in batches: one call for hundreds of records. Records with headers or a timestamp have calls of their own.
//!
//! Why this is sound: topic handles are created from the client of the producer that is stored with them, and destroyed
//! before it. librdkafka copies keys and values before a call returns (`RD_KAFKA_MSG_F_COPY`). A successful call takes
//! ownership of the headers; after a failed call they are destroyed here.

use std::collections::HashMap;
use std::ffi::{CString, c_char, c_void};
use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::time::Duration;

use millpond_connector::cluster::task_of_shard;
use millpond_connector::sink::{RecordView, Records};
use rdkafka::bindings as rd;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::producer::{BaseProducer, Producer as _};
use rdkafka::types::RDKafkaRespErr;

use crate::client::Reports;
use crate::create::Connected;
use crate::sink::Placement;

/// Maximum number of records per call. Larger batches are not faster.
const BATCH: usize = 256;
/// Lets the partitioner choose.
const ANY_PARTITION: i32 = -1;

/// A producer with handles of its output topics.
pub(crate) struct Outputs {
    // Declared before the producer, so that the handles are dropped first.
    topics: HashMap<String, TopicHandle>,
    main_queue: QueueHandle,
    producer: Arc<Connected<BaseProducer<Reports>>>,
}

/// The queue of all events of a client.
struct QueueHandle(NonNull<rd::rd_kafka_queue_t>);

// SAFETY: librdkafka's queues are thread-safe.
unsafe impl Send for QueueHandle {}
// SAFETY: as above.
unsafe impl Sync for QueueHandle {}

impl Drop for QueueHandle {
    fn drop(&mut self) {
        // SAFETY: returned by `rd_kafka_queue_get_main`, released once. The client lives longer (field order in
        // `Outputs`).
        unsafe { rd::rd_kafka_queue_destroy(self.0.as_ptr()) }
    }
}

struct TopicHandle(NonNull<rd::rd_kafka_topic_t>);

// SAFETY: librdkafka's topic handles are thread-safe.
unsafe impl Send for TopicHandle {}
// SAFETY: as above.
unsafe impl Sync for TopicHandle {}

impl Drop for TopicHandle {
    fn drop(&mut self) {
        // SAFETY: created by `rd_kafka_topic_new`, released once. The client lives longer (field order in `Outputs`).
        unsafe { rd::rd_kafka_topic_destroy(self.0.as_ptr()) }
    }
}

impl Outputs {
    pub(crate) fn new(producer: Connected<BaseProducer<Reports>>) -> Self {
        // SAFETY: the client is alive. The function never returns null.
        let main_queue = unsafe { rd::rd_kafka_queue_get_main(producer.client().native_ptr()) };
        let main_queue = QueueHandle(NonNull::new(main_queue).expect("rd_kafka_queue_get_main never returns null"));
        Outputs { topics: HashMap::new(), main_queue, producer: Arc::new(producer) }
    }

    /// Handles all pending events of the client. (A poll without a timeout handles only one.)
    pub(crate) fn serve(&self) {
        // SAFETY: the queue is alive.
        let waiting = unsafe { rd::rd_kafka_queue_length(self.main_queue.0.as_ptr()) };
        (0..waiting).for_each(|_| self.producer.poll(Duration::ZERO));
    }

    /// Sends all records now, and returns as soon as they are acknowledged, or at the limit. rdkafka's own `flush` looks only every
    /// 100 ms.
    pub(crate) fn flush(&self, limit: Duration) {
        let limit_ms = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
        // SAFETY: the client is alive.
        unsafe { rd::rd_kafka_flush(self.producer.client().native_ptr(), limit_ms) };
    }

    pub(crate) fn producer(&self) -> &Arc<Connected<BaseProducer<Reports>>> {
        &self.producer
    }

    /// Adds a topic, and how the partitions of its records are chosen.
    pub(crate) fn add_topic(&mut self, topic: &str, placement: Placement) -> Result<(), KafkaError> {
        if self.topics.contains_key(topic) {
            return Ok(());
        }
        let name = CString::new(topic)?;
        let client = self.producer.client().native_ptr();
        // SAFETY: the client is alive. `rd_kafka_topic_new` takes ownership of the configuration unless it returns
        // null, which happens only for an invalid name or setting.
        unsafe {
            let conf = rd::rd_kafka_default_topic_conf_dup(client);
            if let Err(error) = set_placement(conf, placement) {
                rd::rd_kafka_topic_conf_destroy(conf);
                return Err(error);
            }
            let handle = rd::rd_kafka_topic_new(client, name.as_ptr(), conf);
            let handle = NonNull::new(handle).ok_or(KafkaError::Global(Code::InvalidTopic))?;
            self.topics.insert(topic.to_owned(), TopicHandle(handle));
        }
        Ok(())
    }

    /// Passes records to librdkafka, starting at index `from`. Returns how many it accepted, and the error that stopped
    /// it.
    ///
    /// # Panics
    /// If the topic was not added.
    pub(crate) fn produce(&self, topic: &str, records: &Records, from: usize) -> (usize, Option<Code>) {
        let handle = &self.topics[topic];
        let mut taken = 0;
        let mut batch: Vec<rd::rd_kafka_message_t> = Vec::with_capacity(BATCH);
        for record in records.iter().skip(from) {
            if record.headers().len() > 0 || record.timestamp_ms().is_some() || record.partition().is_some() {
                let (count, error) = handle.produce_batch(&mut batch);
                taken += count;
                if error.is_some() {
                    return (taken, error);
                }
                match handle.produce_one(self.producer.client().native_ptr(), record) {
                    None => taken += 1,
                    error => return (taken, error),
                }
                continue;
            }
            batch.push(message(record));
            if batch.len() == BATCH {
                let (count, error) = handle.produce_batch(&mut batch);
                taken += count;
                if error.is_some() {
                    return (taken, error);
                }
            }
        }
        let (count, error) = handle.produce_batch(&mut batch);
        (taken + count, error)
    }
}

/// Sets how the partitions of a topic's records are chosen.
///
/// # Safety
/// The configuration must be alive.
unsafe fn set_placement(conf: *mut rd::rd_kafka_topic_conf_t, placement: Placement) -> Result<(), KafkaError> {
    match placement {
        Placement::By(partitioner) => {
            let (key, value) = (CString::new("partitioner")?, CString::new(partitioner.setting())?);
            let mut why = [0 as c_char; 256];
            // SAFETY: the text's length is that of the buffer; the rest is the caller's promise.
            let set =
                unsafe { rd::rd_kafka_topic_conf_set(conf, key.as_ptr(), value.as_ptr(), why.as_mut_ptr(), why.len()) };
            if set != rd::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK {
                return Err(KafkaError::Global(Code::InvalidArgument));
            }
        }
        Placement::To(partition) => {
            let partition = ptr::without_provenance_mut(partition.unsigned_abs() as usize);
            // SAFETY: the opaque pointer is a number, which is only passed on to `given_partition`.
            unsafe {
                rd::rd_kafka_topic_conf_set_opaque(conf, partition);
                rd::rd_kafka_topic_conf_set_partitioner_cb(conf, Some(given_partition));
            }
        }
        Placement::ByShard { tasks } => {
            let tasks = ptr::without_provenance_mut(tasks as usize);
            // SAFETY: the opaque pointer is a number, which is only passed on to `partition_of_shard`.
            unsafe {
                rd::rd_kafka_topic_conf_set_opaque(conf, tasks);
                rd::rd_kafka_topic_conf_set_partitioner_cb(conf, Some(partition_of_shard));
            }
        }
    }
    Ok(())
}

/// Returns the partition that is the topic's opaque pointer.
unsafe extern "C" fn given_partition(
    _: *const rd::rd_kafka_topic_t,
    _: *const c_void,
    _: usize,
    _partitions: i32,
    opaque: *mut c_void,
    _: *mut c_void,
) -> i32 {
    opaque.addr() as i32
}

/// Returns the partition of the task that has the shard in the first byte of the key. The number of tasks is the topic's opaque
/// pointer: the topic may have been given more partitions.
unsafe extern "C" fn partition_of_shard(
    _: *const rd::rd_kafka_topic_t,
    key: *const c_void,
    key_len: usize,
    _partitions: i32,
    opaque: *mut c_void,
    _: *mut c_void,
) -> i32 {
    // SAFETY: librdkafka passes the record's key with its length.
    let shard = if key_len == 0 { 0 } else { unsafe { *key.cast::<u8>() } };
    task_of_shard(shard, opaque.addr() as u32) as i32
}

/// Builds a message for `rd_kafka_produce_batch`. Its pointers are valid while the records are borrowed.
fn message(record: RecordView<'_>) -> rd::rd_kafka_message_t {
    let (payload, len) = parts(record.value());
    let (key, key_len) = parts(record.key());
    rd::rd_kafka_message_t {
        err: RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR,
        rkt: ptr::null_mut(),
        partition: ANY_PARTITION,
        payload,
        len,
        key,
        key_len,
        offset: 0,
        _private: ptr::null_mut(),
    }
}

/// Returns null for `None`. An empty slice has a non-null pointer, which distinguishes it.
fn parts(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| (bytes.as_ptr().cast_mut().cast(), bytes.len()))
}

impl TopicHandle {
    /// Produces the batch and empties it.
    fn produce_batch(&self, batch: &mut Vec<rd::rd_kafka_message_t>) -> (usize, Option<Code>) {
        if batch.is_empty() {
            return (0, None);
        }
        // SAFETY: the handle is alive and the count is that of the messages. The caller borrows what they point to, and
        // it is copied before the call returns.
        let good = unsafe {
            let (start, count) = (batch.as_mut_ptr(), batch.len() as i32);
            rd::rd_kafka_produce_batch(self.0.as_ptr(), ANY_PARTITION, rd::RD_KAFKA_MSG_F_COPY, start, count)
        };
        let result = match usize::try_from(good) {
            Ok(good) if good == batch.len() => (good, None),
            _ => {
                // Once the queue is full, the rest of the batch is rejected. Any other error ends the transaction.
                let failed =
                    |message: &rd::rd_kafka_message_t| message.err != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
                let first = batch.iter().position(failed);
                (first.unwrap_or(batch.len()), first.map(|at| batch[at].err.into()))
            }
        };
        batch.clear();
        result
    }

    fn produce_one(&self, client: *mut rd::rd_kafka_t, record: RecordView<'_>) -> Option<Code> {
        use rd::rd_kafka_vtype_t as vtype;
        let memory = |vtype, bytes| {
            let (ptr, size) = parts(bytes);
            let mem = rd::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr, size };
            rd::rd_kafka_vu_t { vtype, u: rd::rd_kafka_vu_s__bindgen_ty_1 { mem } }
        };
        // SAFETY: names and values are borrowed for the call, which copies them with their lengths.
        let headers = unsafe {
            let headers = rd::rd_kafka_headers_new(record.headers().len());
            for (name, value) in record.headers() {
                let (start, size) = parts(value);
                rd::rd_kafka_header_add(headers, name.as_ptr().cast(), name.len() as isize, start, size as isize);
            }
            headers
        };
        let arguments = [
            rd::rd_kafka_vu_t {
                vtype: vtype::RD_KAFKA_VTYPE_RKT,
                u: rd::rd_kafka_vu_s__bindgen_ty_1 { rkt: self.0.as_ptr() },
            },
            rd::rd_kafka_vu_t {
                vtype: vtype::RD_KAFKA_VTYPE_MSGFLAGS,
                u: rd::rd_kafka_vu_s__bindgen_ty_1 { i: rd::RD_KAFKA_MSG_F_COPY },
            },
            rd::rd_kafka_vu_t {
                vtype: vtype::RD_KAFKA_VTYPE_PARTITION,
                u: rd::rd_kafka_vu_s__bindgen_ty_1 {
                    i32_: record.partition().map_or(ANY_PARTITION, |number| number.try_into().unwrap_or(i32::MAX)),
                },
            },
            memory(vtype::RD_KAFKA_VTYPE_VALUE, record.value()),
            memory(vtype::RD_KAFKA_VTYPE_KEY, record.key()),
            rd::rd_kafka_vu_t {
                vtype: vtype::RD_KAFKA_VTYPE_TIMESTAMP,
                // Zero stands for the time of the call.
                u: rd::rd_kafka_vu_s__bindgen_ty_1 { i64_: record.timestamp_ms().unwrap_or(0) as i64 },
            },
            rd::rd_kafka_vu_t { vtype: vtype::RD_KAFKA_VTYPE_HEADERS, u: rd::rd_kafka_vu_s__bindgen_ty_1 { headers } },
        ];
        // SAFETY: every argument has the union member that its type names. Key and value are copied. librdkafka owns
        // the headers if the call succeeds; otherwise they are destroyed here, like the error.
        unsafe {
            let error = rd::rd_kafka_produceva(client, arguments.as_ptr(), arguments.len());
            if error.is_null() {
                return None;
            }
            let code = rd::rd_kafka_error_code(error);
            rd::rd_kafka_error_destroy(error);
            rd::rd_kafka_headers_destroy(headers);
            Some(code.into())
        }
    }
}
