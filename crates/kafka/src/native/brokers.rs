//! The brokers that a client knows.

use std::ffi::CString;

use rdkafka::admin::AdminClient;
use rdkafka::bindings as rd;
use rdkafka::client::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::producer::{BaseProducer, Producer as _, ProducerContext};

/// A client of any type. The handle is valid as long as the client.
pub(crate) trait HasHandle {
    fn handle(&self) -> *mut rd::rd_kafka_t;
}

impl<C: ConsumerContext> HasHandle for BaseConsumer<C> {
    fn handle(&self) -> *mut rd::rd_kafka_t {
        self.client().native_ptr()
    }
}

impl<C: ProducerContext> HasHandle for BaseProducer<C> {
    fn handle(&self) -> *mut rd::rd_kafka_t {
        self.client().native_ptr()
    }
}

impl<C: ClientContext> HasHandle for AdminClient<C> {
    fn handle(&self) -> *mut rd::rd_kafka_t {
        self.inner().native_ptr()
    }
}

/// Whether the cluster's last answer named no controller, which is so if it named no broker; also before the first
/// answer. Makes no request.
pub(crate) fn knows_no_broker(client: &dyn HasHandle) -> bool {
    // SAFETY: the client outlives the call, so its handle is valid.
    unsafe { rd::rd_kafka_controllerid(client.handle(), 0) == -1 }
}

/// Adds brokers that a client does not know, such as bootstrap servers that it has forgotten.
pub(crate) fn tell_brokers(client: &dyn HasHandle, brokers: &str) {
    let Ok(brokers) = CString::new(brokers) else { return };
    // SAFETY: as above. The text is copied.
    unsafe { rd::rd_kafka_brokers_add(client.handle(), brokers.as_ptr()) };
}
