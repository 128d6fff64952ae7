//! The brokers that a client knows, and its token for them.

use std::ffi::{CStr, CString};
use std::time::Duration;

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

/// Sets the token of later logins. `end` counts from the epoch, and `extensions` has names and values in turn.
pub(crate) fn set_token(client: &dyn HasHandle, token: &str, end: Duration, extensions: &[&str]) -> Result<(), String> {
    // librdkafka's own refusal would quote the token.
    let text = |text: &str| {
        let is_valid = text.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
        CString::new(text).ok().filter(|_| is_valid).ok_or("a token and its extensions must be printable ASCII")
    };
    let (token, extensions) = (text(token)?, extensions.iter().copied().map(text).collect::<Result<Vec<_>, _>>()?);
    let (mut pointers, mut why) = (Vec::from_iter(extensions.iter().map(|text| text.as_ptr())), [0; 256]);
    // SAFETY: as above. The lengths are those of the arrays, and the reason ends with a zero.
    unsafe {
        match rd::rd_kafka_oauthbearer_set_token(
            client.handle(),
            token.as_ptr(),
            end.as_millis() as i64,
            c"millpond".as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            why.as_mut_ptr(),
            why.len(),
        ) {
            rd::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR => Ok(()),
            _ => Err(CStr::from_ptr(why.as_ptr()).to_string_lossy().into_owned()),
        }
    }
}
