//! [`MqttSource`]: messages of an MQTT broker, acknowledged once they are in the log.

use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_connector::source::OwnedRecord;
use millpond_local::{Receiver, ReceiverHandle, ReceiverSource};
use percent_encoding::percent_decode_str;
use rumqttc::{
    Client, Connection, ConnectionError, Event, MqttOptions, Outgoing, Packet, Publish, QoS, SubscribeFilter,
    SubscribeReasonCode, TlsConfiguration, Transport,
};

/// How often an idle connection looks whether it should stop.
const LOOK: Duration = Duration::from_millis(100);
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// Maximum number of messages that are stored together.
const GROUP_MESSAGES: usize = 1000;
/// Maximum size of a packet in the protocol.
const PACKET_LIMIT_BYTES: usize = 256 << 20;
/// Maximum time at a stop until the acknowledgements are sent.
const ACKNOWLEDGE_LIMIT: Duration = Duration::from_secs(2);

/// Receives the messages of topics from an MQTT broker, with quality of service 1.
///
/// A message is acknowledged once it is in the log, and the broker keeps it until then, even while no process runs. After a
/// crash or a lost connection, only messages whose acknowledgement was under way may come twice. Messages over 3 MiB are
/// skipped and reported.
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
        MqttSource { url: url.into(), client_id: client_id.into(), topics }
    }

    fn source(self) -> ReceiverSource<MqttReceiver> {
        let identity = format!("{} {}", self.client_id, self.topics.join(" "));
        ReceiverSource::raw(MqttReceiver { options: self, thread: None }).of_kind("mqtt").identity(identity)
    }

    /// Returns the client's options; `None` if the URL is invalid.
    fn options(&self) -> Option<MqttOptions> {
        let (scheme, rest) = self.url.split_once("://")?;
        let is_encrypted = match scheme {
            "mqtt" => false,
            "mqtts" => true,
            _ => return None,
        };
        let (login, address) = rest.rsplit_once('@').map_or((None, rest), |(login, address)| (Some(login), address));
        let address = address.trim_end_matches('/');
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (address, if is_encrypted { 8883 } else { 1883 }),
        };
        let mut options = MqttOptions::new(&self.client_id, host, port);
        // The broker keeps the session, and with it what is not acknowledged.
        options.set_clean_session(false).set_manual_acks(true).set_keep_alive(KEEP_ALIVE);
        options.set_max_packet_size(PACKET_LIMIT_BYTES, PACKET_LIMIT_BYTES);
        if let Some(login) = login {
            let (user, password) = login.split_once(':').unwrap_or((login, ""));
            options.set_credentials(user, password);
        }
        if is_encrypted {
            options.set_transport(Transport::tls_with_config(TlsConfiguration::Native));
        }
        (!host.is_empty()).then_some(options)
    }
}

/// The receiver of an [`MqttSource`]. Reads on a thread of its own.
pub struct MqttReceiver {
    options: MqttSource,
    thread: Option<JoinHandle<()>>,
}

impl Receiver for MqttReceiver {
    type Item = OwnedRecord;

    fn on_start(&mut self, handle: ReceiverHandle<OwnedRecord>) {
        let Some(options) = self.options.options() else {
            return handle.stop("the URL is invalid: it must be mqtt://host:port or mqtts://host:port");
        };
        let topics = self.options.topics.clone();
        self.thread = handle.spawn("mqtt", move |handle| {
            let (client, connection, has_session) = log_in(options, usize::from(u16::MAX) + topics.len())?;
            receive(&client, connection, has_session, &topics, handle)
        });
    }

    fn on_stop(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn lost(error: ConnectionError) -> String {
    format!("the connection is lost: {error}")
}

/// Connects with the percent-decoded login, or else with the literal one, which earlier releases sent.
fn log_in(options: MqttOptions, capacity: usize) -> Result<(Client, Connection, bool), String> {
    let mut decoded = options.clone();
    if let Some(login) = options.credentials() {
        let [user, password] =
            [&login.username, &login.password].map(|text| percent_decode_str(text).decode_utf8_lossy());
        decoded.set_credentials(user, password);
    }
    let differs = decoded.credentials() != options.credentials();
    connect(decoded, capacity).or_else(|error| if differs { connect(options, capacity) } else { Err(error) })
}

/// Also returns whether the broker has kept the session.
fn connect(options: MqttOptions, capacity: usize) -> Result<(Client, Connection, bool), String> {
    let (client, mut connection) = Client::new(options, capacity);
    // Connecting has a limit of its own, and would begin anew after a shorter one.
    loop {
        if let Event::Incoming(Packet::ConnAck(answer)) =
            connection.recv().map_err(|_| "the client has ended")?.map_err(lost)?
        {
            return Ok((client, connection, answer.session_present));
        }
    }
}

fn receive(
    client: &Client,
    mut connection: Connection,
    has_session: bool,
    topics: &[String],
    handle: &ReceiverHandle<OwnedRecord>,
) -> Result<(), String> {
    // What the broker knows from an earlier process. To subscribe again would repeat retained messages.
    let (wanted, known) = (topics.join("\n"), handle.last_position());
    let is_known = known.as_deref() == Some(wanted.as_bytes());
    if !(has_session && is_known) {
        if known.is_some() && !has_session {
            handle.report_error("the broker has lost the session: messages since the last connection may be missing");
        }
        // Until the broker has answered, the next connection must subscribe again.
        handle.forget_position().map_err(|error| error.to_string())?;
        let filters = topics.iter().map(|topic| SubscribeFilter::new(topic.clone(), QoS::AtLeastOnce));
        client.try_subscribe_many(filters).map_err(|error| error.to_string())?;
    }
    let (mut messages, mut under_way): (Vec<Publish>, u64) = (Vec::new(), 0);
    while !handle.is_stopped() {
        // Without waiting while there are messages to store.
        let event = match messages.is_empty() {
            true => connection.recv_timeout(LOOK).ok(),
            false => connection.try_recv().ok(),
        };
        match event.transpose().map_err(lost)? {
            Some(Event::Incoming(Packet::Publish(message))) => messages.push(message),
            Some(Event::Incoming(Packet::SubAck(answer))) => {
                if answer.return_codes.contains(&SubscribeReasonCode::Failure) {
                    return Err("the broker refuses a subscription".into());
                }
                handle.store_batch_with_position(&[], wanted.as_bytes()).map_err(|error| error.to_string())?;
            }
            Some(Event::Outgoing(Outgoing::PubAck(_))) => under_way = under_way.saturating_sub(1),
            Some(_) => {}
            None if messages.is_empty() => {}
            None => under_way += store(client, &mut messages, handle)?,
        }
        if messages.len() >= GROUP_MESSAGES {
            under_way += store(client, &mut messages, handle)?;
        }
    }
    // Otherwise the broker would send these messages again.
    let began = Instant::now();
    while under_way > 0 && began.elapsed() < ACKNOWLEDGE_LIMIT {
        if let Ok(Ok(Event::Outgoing(Outgoing::PubAck(_)))) = connection.recv_timeout(LOOK) {
            under_way -= 1;
        }
    }
    let _ = client.try_disconnect();
    let _ = connection.recv_timeout(LOOK);
    Ok(())
}

/// Stores messages, and then acknowledges them. Returns how many acknowledgements will be sent.
fn store(client: &Client, messages: &mut Vec<Publish>, handle: &ReceiverHandle<OwnedRecord>) -> Result<u64, String> {
    let record = |message: &Publish| OwnedRecord {
        topic: message.topic.clone(),
        value: Some(message.payload.to_vec()),
        ..OwnedRecord::default()
    };
    crate::store_all(handle, messages.iter().map(record).collect()).map_err(|error| error.to_string())?;
    let count = messages.iter().filter(|message| message.qos == QoS::AtLeastOnce).count() as u64;
    messages.drain(..).try_for_each(|message| client.try_ack(&message).map_err(|error| error.to_string()))?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn a_password_is_decoded_and_else_taken_literally() {
        let broker = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("mqtt://ada:p%40ss@{}", broker.local_addr().unwrap());
        let options = MqttSource::subscribe(url, "pond", ["a"]).options().unwrap();
        let client = std::thread::spawn(move || log_in(options, 1).map(drop));
        // The return codes for "not authorized" and "accepted".
        for (password, code) in [("p@ss", 5), ("p%40ss", 0)] {
            let (mut stream, mut head) = (broker.accept().unwrap().0, [0; 2]);
            stream.read_exact(&mut head).unwrap();
            let mut login = vec![0; head[1].into()];
            stream.read_exact(&mut login).unwrap();
            assert!(login.ends_with(password.as_bytes()), "{}", login.escape_ascii());
            stream.write_all(&[0x20, 2, 0, code]).unwrap();
        }
        assert_eq!(client.join().unwrap(), Ok(()));
    }

    #[test]
    fn a_url_names_broker_and_login() {
        let options = |url: &str| MqttSource::subscribe(url, "pond", ["a"]).options();
        let plain = options("mqtt://broker").unwrap();
        assert_eq!((plain.broker_address(), plain.credentials()), (("broker".into(), 1883), None));
        let full = options("mqtts://ada:p@ss:word@broker:1234/").unwrap();
        assert_eq!(full.broker_address(), ("broker".into(), 1234));
        assert!(format!("{:?}", full.credentials()).contains("p@ss:word"));
        for wrong in ["broker:1883", "http://broker", "mqtt://", "mqtt://broker:x"] {
            assert!(options(wrong).is_none(), "{wrong}");
        }
    }
}
