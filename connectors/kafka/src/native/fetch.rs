//! Fetches records in batches, and copies them out of librdkafka's messages.
//!
//! `rd_kafka_consume_batch_queue` costs half as much as polling record by record.
//!
//! Why this is sound:
//! - A message returned by the queue is owned by the caller until `rd_kafka_message_destroy`. Each becomes one [`Message`], which
//!   destroys it on drop, and lends its fields no longer.
//! - A message must not outlive its client. None leaves [`FetchQueue::fetch`], and the queue holds the client.
//! - librdkafka calls a queue's callback, and replaces it, under the queue's lock. The callback is removed before its sender is
//!   dropped, so no call outlasts the sender.

use std::ffi::{CStr, CString, c_void};
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;

use crate::client::Consumer;
use crate::messages::{Chunk, Messages};

/// An item from a [`FetchQueue`].
pub(crate) enum Fetched {
    /// Consecutive messages of one partition.
    Messages { topic: String, partition: i32, messages: Messages },
    /// The end of a partition, or an error.
    Event { topic: String, partition: i32, code: Code, offset: i64, text: String },
}

/// A queue of messages, from one partition or from all partitions forwarded to it. Other events of the consumer stay in
/// the consumer's own queue.
pub(crate) struct FetchQueue {
    queue: NonNull<rd::rd_kafka_queue_t>,
    consumer: Arc<Consumer>,
    /// Boxed, because librdkafka has its address.
    arrivals: Option<Box<SyncSender<()>>>,
}

// SAFETY: librdkafka's queues are thread-safe.
unsafe impl Send for FetchQueue {}
// SAFETY: as above.
unsafe impl Sync for FetchQueue {}

impl Drop for FetchQueue {
    fn drop(&mut self) {
        if self.arrivals.is_some() {
            // SAFETY: the queue is alive. Partitions that forward to it keep it so for longer than the sender.
            unsafe { rd::rd_kafka_queue_cb_event_enable(self.queue.as_ptr(), None, ptr::null_mut()) }
        }
        // SAFETY: destroyed once, before the client, which `consumer` still holds.
        unsafe { rd::rd_kafka_queue_destroy(self.queue.as_ptr()) }
    }
}

impl FetchQueue {
    /// Returns a queue that sends to `arrivals`, if that has room, whenever it is no longer empty.
    pub(crate) fn new(consumer: Arc<Consumer>, arrivals: SyncSender<()>) -> Self {
        unsafe extern "C" fn arrived(_: *mut rd::rd_kafka_t, sender: *mut c_void) {
            // SAFETY: the boxed sender of a live queue; see the module docs.
            let _ = unsafe { &*sender.cast::<SyncSender<()>>() }.try_send(());
        }
        // SAFETY: the client is alive. The function aborts on allocation failure and never returns null.
        let queue = unsafe { rd::rd_kafka_queue_new(consumer.client().native_ptr()) };
        let queue = NonNull::new(queue).expect("rd_kafka_queue_new never returns null");
        let queue = FetchQueue { queue, consumer, arrivals: Some(Box::new(arrivals)) };
        let sender = queue.arrivals.as_deref().map_or(ptr::null(), ptr::from_ref).cast_mut().cast();
        // SAFETY: the queue is alive, and the sender stays at its address until the callback is removed.
        unsafe { rd::rd_kafka_queue_cb_event_enable(queue.queue.as_ptr(), Some(arrived), sender) }
        queue
    }

    /// Returns the separate queue of one partition. Call it before the partition is assigned.
    pub(crate) fn of_partition(consumer: Arc<Consumer>, topic: &str, partition: i32) -> Result<Self, KafkaError> {
        let queue = partition_queue(&consumer, topic, partition)?;
        // SAFETY: the queue is alive. Forwarding to null keeps messages in it.
        unsafe { rd::rd_kafka_queue_forward(queue.as_ptr(), ptr::null_mut()) }
        Ok(FetchQueue { queue, consumer, arrivals: None })
    }

    /// Forwards the messages of a partition to this queue. Call it before the partition is assigned.
    ///
    /// Call it only once per partition and consumer. After a partition is unassigned, librdkafka removes the forwarding
    /// with a delay, which would also remove a second one.
    pub(crate) fn forward(&self, topic: &str, partition: i32) -> Result<(), KafkaError> {
        let queue = partition_queue(&self.consumer, topic, partition)?;
        // SAFETY: both queues are alive. The partition queue's handle is released; the forwarding stays, because
        // librdkafka counts references itself.
        unsafe {
            rd::rd_kafka_queue_forward(queue.as_ptr(), self.queue.as_ptr());
            rd::rd_kafka_queue_destroy(queue.as_ptr());
        }
        Ok(())
    }

    /// Waits up to `limit` for the first message, then returns all available messages, up to `max`.
    pub(crate) fn fetch(&self, max: usize, limit: Duration, mut out: impl FnMut(Fetched)) {
        let mut list: Vec<*mut rd::rd_kafka_message_t> = vec![ptr::null_mut(); max];
        // A call waits until the array is full, so wait for one message and then take the rest without waiting.
        let mut count = self.consume(&mut list[..1], limit);
        if count == 1 {
            count += self.consume(&mut list[1..], Duration::ZERO);
        }
        let messages: Vec<Message> = list[..count].iter().filter_map(|raw| NonNull::new(*raw).map(Message)).collect();
        let mut rest = messages.into_iter();
        while let Some(first) = rest.as_slice().first() {
            let (topic, partition) = (first.topic(), first.raw().partition);
            if first.is_event() {
                // The payload of an event is its error text.
                let text = String::from_utf8_lossy(first.value().unwrap_or_default()).into_owned();
                out(Fetched::Event {
                    topic,
                    partition,
                    code: first.raw().err.into(),
                    offset: first.raw().offset,
                    text,
                });
                rest.next();
                continue;
            }
            let run = rest.as_slice().iter().map(|message| (message.is_event(), message.raw()));
            let run =
                run.take_while(|(is_event, raw)| !is_event && (raw.rkt, raw.partition) == (first.raw().rkt, partition));
            let (records, bytes) =
                run.fold((0, 0), |(records, bytes), (_, raw)| (records + 1, bytes + raw.key_len + raw.len));
            let mut chunk = Chunk::with_capacity(records, bytes);
            rest.by_ref().take(records).for_each(|message| message.copy_to(&mut chunk));
            out(Fetched::Messages { topic, partition, messages: chunk.into() });
        }
    }

    fn consume(&self, list: &mut [*mut rd::rd_kafka_message_t], limit: Duration) -> usize {
        let limit_ms = limit.as_millis().min(i32::MAX as u128) as i32;
        // SAFETY: the queue is alive, and the array has room for `list.len()` pointers.
        let count =
            unsafe { rd::rd_kafka_consume_batch_queue(self.queue.as_ptr(), limit_ms, list.as_mut_ptr(), list.len()) };
        usize::try_from(count).unwrap_or(0)
    }
}

/// Returns a handle of a partition's queue. The caller must destroy it.
fn partition_queue(
    consumer: &Consumer,
    topic: &str,
    partition: i32,
) -> Result<NonNull<rd::rd_kafka_queue_t>, KafkaError> {
    let name = CString::new(topic)?;
    // SAFETY: client and name are alive.
    let queue = unsafe { rd::rd_kafka_queue_get_partition(consumer.client().native_ptr(), name.as_ptr(), partition) };
    NonNull::new(queue).ok_or(KafkaError::Global(Code::UnknownPartition))
}

/// A record or an event, as librdkafka returns it.
struct Message(NonNull<rd::rd_kafka_message_t>);

impl Drop for Message {
    fn drop(&mut self) {
        // SAFETY: owned by this value only, and its client is alive.
        unsafe { rd::rd_kafka_message_destroy(self.0.as_ptr()) }
    }
}

impl Message {
    fn raw(&self) -> &rd::rd_kafka_message_t {
        // SAFETY: a live message, whose public fields never change.
        unsafe { self.0.as_ref() }
    }

    fn is_event(&self) -> bool {
        self.raw().err != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR
    }

    /// Returns an empty name for an event that concerns no topic.
    fn topic(&self) -> String {
        let topic = self.raw().rkt;
        // SAFETY: the topic and its name live as long as the message.
        let name = (!topic.is_null()).then(|| unsafe { CStr::from_ptr(rd::rd_kafka_topic_name(topic)) });
        name.unwrap_or_default().to_string_lossy().into_owned()
    }

    fn value(&self) -> Option<&[u8]> {
        // SAFETY: pointer and length belong together and live as long as the message.
        unsafe { bytes(self.raw().payload, self.raw().len) }
    }

    fn copy_to(&self, chunk: &mut Chunk) {
        let (message, raw) = (self.0.as_ptr(), self.raw());
        let (mut headers, mut index) = (ptr::null_mut(), 0);
        let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
        let is_found = |code| code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
        // SAFETY: a live message. Its key and its parsed headers live as long, and names and values point into the latter. A null
        // pointer skips the type of the timestamp.
        unsafe {
            let timestamp_ms = rd::rd_kafka_message_timestamp(message, ptr::null_mut());
            chunk.push(raw.offset, timestamp_ms, bytes(raw.key, raw.key_len), self.value());
            if is_found(rd::rd_kafka_message_headers(message, &mut headers)) {
                while is_found(rd::rd_kafka_header_get_all(headers, index, &mut name, &mut value, &mut size)) {
                    chunk.push_header(CStr::from_ptr(name).to_bytes(), bytes(value.cast_mut(), size));
                    index += 1;
                }
            }
        }
    }
}

/// # Safety
/// `start` must be null or point to `len` bytes that live for `'a`.
unsafe fn bytes<'a>(start: *mut c_void, len: usize) -> Option<&'a [u8]> {
    // SAFETY: guaranteed by the caller.
    (!start.is_null()).then(|| unsafe { slice::from_raw_parts(start.cast_const().cast::<u8>(), len) })
}
