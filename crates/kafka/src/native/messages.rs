//! Fetches records in batches and leaves them in librdkafka's buffers.
//!
//! `rd_kafka_consume_batch_queue` costs half as much as polling record by record. It returns pointers to messages that
//! refer to the response buffer. Nothing is copied, and a buffer is freed with its last message.
//!
//! Why this is sound:
//! - A message returned by the queue is owned by the caller until `rd_kafka_message_destroy`. [`Messages`] holds each
//!   pointer once, moves but never copies it, and destroys it on drop.
//! - A message must not outlive its client, so every [`Messages`] holds the consumers of its messages.
//! - The fields of a returned message never change, so several threads may read it. The exception is headers, which are
//!   parsed on first access. That happens once per message, under a lock, and the parsed headers never change.
//! - Destroying a message is thread-safe: reference counts are atomic.
//! - librdkafka calls a queue's callback, and replaces it, under the queue's lock. The callback is removed before its sender is
//!   dropped, so no call outlasts the sender.

use std::ffi::{CStr, CString, c_void};
use std::marker::PhantomData;
use std::ptr::{self, NonNull};
use std::slice;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rdkafka::bindings as rd;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::types::RDKafkaRespErr;

use crate::client::Consumer;

/// librdkafka's overhead per message, in addition to key and value.
const OVERHEAD_BYTES: u64 = 320;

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
    headers: Arc<Mutex<()>>,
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
        let queue = FetchQueue { queue, consumer, headers: Arc::default(), arrivals: Some(Box::new(arrivals)) };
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
        Ok(FetchQueue { queue, consumer, headers: Arc::default(), arrivals: None })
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
        list.truncate(count);
        let owned = Messages { list, headers: Arc::clone(&self.headers), consumers: vec![Arc::clone(&self.consumer)] };
        owned.into_runs(&mut out);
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

/// Messages of one partition, in order and without missing deliveries.
pub(crate) struct Messages {
    list: Vec<*mut rd::rd_kafka_message_t>,
    headers: Arc<Mutex<()>>,
    /// More than one if the source has replaced its consumer between two messages.
    consumers: Vec<Arc<Consumer>>,
}

// SAFETY: see the module docs: owned, and thread-safe to destroy.
unsafe impl Send for Messages {}
// SAFETY: see the module docs: immutable except for the headers, which a lock guards.
unsafe impl Sync for Messages {}

impl Drop for Messages {
    fn drop(&mut self) {
        for message in self.list.drain(..) {
            // SAFETY: owned by this list only. `consumers` still holds its client.
            unsafe { rd::rd_kafka_message_destroy(message) }
        }
    }
}

impl Messages {
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Approximate memory usage in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.raw().map(|message| (message.len + message.key_len) as u64 + OVERHEAD_BYTES).sum()
    }

    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.raw().next().map(|message| message.offset)
    }

    pub(crate) fn last_offset(&self) -> Option<i64> {
        self.raw().next_back().map(|message| message.offset)
    }

    /// Returns the timestamp of a message, if it has one.
    pub(crate) fn timestamp_ms(&self, index: usize) -> Option<i64> {
        // SAFETY: every pointer of the list is a live message, borrowed no longer than the list.
        let message = self.list.get(index).map(|message| unsafe { &**message })?;
        MessageView { message, headers: &self.headers }.timestamp_ms()
    }

    /// Returns the number of messages before an offset.
    pub(crate) fn count_before(&self, offset: i64) -> usize {
        // SAFETY: every pointer of the list is a live message.
        self.list.partition_point(|message| unsafe { (**message).offset } < offset)
    }

    /// Keeps the first `count` messages and returns the rest.
    pub(crate) fn split_off(&mut self, count: usize) -> Messages {
        let list = self.list.split_off(count);
        Messages { list, headers: Arc::clone(&self.headers), consumers: self.consumers.clone() }
    }

    /// Appends the messages that follow these.
    pub(crate) fn append(&mut self, mut next: Messages) {
        self.list.append(&mut next.list);
        self.consumers.append(&mut next.consumers);
        self.consumers.dedup_by(|one, other| Arc::ptr_eq(one, other));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = MessageView<'_>> {
        self.raw().map(|message| MessageView { message, headers: &self.headers })
    }

    fn raw(&self) -> impl DoubleEndedIterator<Item = &rd::rd_kafka_message_t> {
        // SAFETY: every pointer of the list is a live message, borrowed no longer than the list.
        self.list.iter().map(|message| unsafe { &**message })
    }

    /// Splits fetched messages into runs of one partition each, and events.
    fn into_runs(mut self, out: &mut impl FnMut(Fetched)) {
        let list = std::mem::take(&mut self.list);
        let owned = |list| Messages { list, headers: Arc::clone(&self.headers), consumers: self.consumers.clone() };
        // Owned from here on, so that nothing leaks if `out` panics.
        let mut rest = owned(list);
        while let Some(&first) = rest.list.first() {
            // SAFETY: a live message. Its topic, if any, lives as long.
            let (code, topic, partition, same) = unsafe {
                let (rkt, partition) = ((*first).rkt, (*first).partition);
                let same = rest.list.iter().position(|&other| {
                    (*other).rkt != rkt
                        || (*other).partition != partition
                        || (*other).err != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR
                });
                let topic = match rkt.is_null() {
                    true => String::new(),
                    false => CStr::from_ptr(rd::rd_kafka_topic_name(rkt)).to_string_lossy().into_owned(),
                };
                ((*first).err, topic, partition, same)
            };
            if code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
                let after = match same {
                    Some(count) => rest.split_off(count),
                    None => owned(Vec::new()),
                };
                let messages = std::mem::replace(&mut rest, after);
                out(Fetched::Messages { topic, partition, messages });
            } else {
                let after = rest.split_off(1);
                let event = std::mem::replace(&mut rest, after);
                let view = event.raw().next().expect("one message was left");
                // SAFETY: the payload of an event is its error text, `len` bytes long.
                let text = unsafe { bytes(view.payload, view.len) }.map(String::from_utf8_lossy).unwrap_or_default();
                let (code, offset, text) = (code.into(), view.offset, text.into_owned());
                out(Fetched::Event { topic, partition, code, offset, text });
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

/// A borrowed message.
#[derive(Clone, Copy)]
pub(crate) struct MessageView<'a> {
    message: &'a rd::rd_kafka_message_t,
    headers: &'a Mutex<()>,
}

impl<'a> MessageView<'a> {
    pub(crate) fn offset(self) -> i64 {
        self.message.offset
    }

    pub(crate) fn key(self) -> Option<&'a [u8]> {
        // SAFETY: key and length belong together and live as long as the message.
        unsafe { bytes(self.message.key, self.message.key_len) }
    }

    pub(crate) fn value(self) -> Option<&'a [u8]> {
        // SAFETY: as above.
        unsafe { bytes(self.message.payload, self.message.len) }
    }

    /// Returns milliseconds since the epoch, if the message has a timestamp.
    pub(crate) fn timestamp_ms(self) -> Option<i64> {
        // SAFETY: a live message. A null pointer skips the timestamp type.
        let time = unsafe { rd::rd_kafka_message_timestamp(self.message, ptr::null_mut()) };
        (time >= 0).then_some(time)
    }

    pub(crate) fn headers(self) -> Headers<'a> {
        let mut headers = ptr::null_mut();
        let code = {
            let _parsing = self.headers.lock().unwrap_or_else(PoisonError::into_inner);
            // SAFETY: a live message. All messages of a list share the lock that guards parsing.
            unsafe { rd::rd_kafka_message_headers(self.message, &mut headers) }
        };
        let found = code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
        Headers { headers: if found { headers } else { ptr::null_mut() }, at: 0, message: PhantomData }
    }
}

/// The headers of a message, in order.
#[derive(Clone, Debug)]
pub(crate) struct Headers<'a> {
    /// Null if there are none.
    headers: *mut rd::rd_kafka_headers_t,
    at: usize,
    message: PhantomData<&'a rd::rd_kafka_message_t>,
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a str, Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        if self.headers.is_null() {
            return None;
        }
        let (mut name, mut value, mut size) = (ptr::null(), ptr::null(), 0);
        // SAFETY: the parsed headers live as long as the message and never change. Name and value point into them.
        unsafe {
            let code = rd::rd_kafka_header_get_all(self.headers, self.at, &mut name, &mut value, &mut size);
            if code != RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
                return None;
            }
            self.at += 1;
            // The protocol requires UTF-8 names. No program could look up any other name.
            Some((CStr::from_ptr(name).to_str().unwrap_or("?"), bytes(value.cast_mut(), size)))
        }
    }
}
