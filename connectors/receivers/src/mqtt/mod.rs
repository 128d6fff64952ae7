//! [`MqttSource`]: messages of an MQTT broker, acknowledged once they are in the log.

mod login;
mod session;
mod topics;

use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::source::{Receiver, ReceiverHandle, ReceiverSource};
use millpond_connector::{Error, Result};

use crate::policy::{self, Access};
use millpond_connector::extend::ReceiverSourceHints;

/// Receives the messages of topics from an MQTT broker, with quality of service 1.
///
/// A message is acknowledged once it is in the log, and the broker keeps it until then, even while no process runs. After a
/// crash or a lost connection, only messages whose acknowledgement was under way may come twice. A message over 3 MiB
/// stops the pipeline by default. A broker whose queue is full drops messages without telling its client.
///
/// Choose a decoder last. With [`raw`](MqttSource::raw), records have the topic of their message.
///
/// ```
/// use millpond::receivers::MqttSource;
///
/// let temperatures = MqttSource::subscribe("mqtt://localhost:1883", "greenhouse", ["sensors/+/temperature"]).json::<f64>();
/// ```
#[derive(Clone)]
pub struct MqttSource {
    url: String,
    client_id: String,
    topics: Vec<String>,
    on_loss: DataLoss,
    on_large: DataLoss,
}

crate::decoders!(MqttSource, MqttReceiver);

impl MqttSource {
    /// Creates a source of the messages of these topics, which may contain the wildcards `+` and `#`. Does not connect.
    ///
    /// The URL is `mqtt://user:password@host:port`, or `mqtts://` for TLS. The broker recognizes the application by
    /// `client_id`, so it must stay the same, and no other client may have it. User and password are percent-decoded; if the
    /// broker refuses them, they are tried as they are written.
    pub fn subscribe<T: Into<String>>(
        url: impl Into<String>,
        client_id: impl Into<String>,
        topics: impl IntoIterator<Item = T>,
    ) -> Self {
        let topics = topics.into_iter().map(Into::into).collect();
        MqttSource {
            url: url.into(),
            client_id: client_id.into(),
            topics,
            on_loss: DataLoss::Stop,
            on_large: DataLoss::Stop,
        }
    }

    /// Sets what happens when the broker has lost the session and any messages in it, or grants only quality of service 0.
    /// Default: [`DataLoss::Stop`].
    pub fn on_data_loss(mut self, policy: DataLoss) -> Self {
        self.on_loss = policy;
        self
    }

    /// Sets what happens to a message over 3 MiB.
    /// Default: [`DataLoss::Stop`].
    pub fn on_large_record(mut self, policy: DataLoss) -> Self {
        self.on_large = policy;
        self
    }

    fn source(self) -> ReceiverSource<MqttReceiver> {
        let identity = format!("{} {}", self.client_id, self.topics.join(" "));
        ReceiverSource::raw(MqttReceiver { options: self, access: Arc::default(), thread: None })
            .of_kind("mqtt")
            .awaits_subscription(session::SUBSCRIBE_LIMIT)
            .identity(identity)
    }

    fn check(&self) -> Result<()> {
        let fits = |text: &str| (1..=usize::from(u16::MAX)).contains(&text.len());
        if !fits(&self.client_id) || !fits(&self.topics.join("\n")) {
            return Err(Error::configuration("the MQTT client id, and all topics together, need 1 to 65,535 bytes"));
        }
        match self.topics.iter().find(|topic| !rumqttc::valid_filter(topic) || topic.contains(['\0', '\n'])) {
            Some(topic) => Err(Error::configuration(format!(
                "{topic:?} is no MQTT topic filter: write it like sensors/+/temperature or sensors/#"
            ))),
            None => Ok(()),
        }
    }
}

/// The receiver of an [`MqttSource`]. Reads on a thread of its own.
pub struct MqttReceiver {
    options: MqttSource,
    access: Arc<Mutex<Access>>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver for MqttReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        if let Err(error) = self.options.check() {
            return handle.fail(error);
        }
        let Some(options) = login::options(&self.options.url, &self.options.client_id) else {
            return handle
                .fail(Error::configuration("the URL is invalid: it must be mqtt://host:port or mqtts://host:port"));
        };
        let (source, access) = (self.options.clone(), Arc::clone(&self.access));
        self.thread = policy::spawn(&handle, "mqtt", move |handle| {
            session::run(&source, options, &mut access.lock().unwrap_or_else(PoisonError::into_inner), handle)
        });
    }

    fn on_stop(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
