//! One connection to the broker: brings the session's subscriptions up to date, and stores its messages.

use std::time::{Duration, Instant};

use millpond_connector::remedy::SKIP_LOSS;
use millpond_connector::source::{DataLoss, OwnedRecord};
use millpond_connector::{Error, Result};
use rumqttc::{
    Client, Connection, Event, MqttOptions, Outgoing, Packet, Publish, QoS, SubscribeFilter, SubscribeReasonCode,
};

use super::MqttSource;
use super::login::{is_refusal, log_in};
use super::topics::matches;
use crate::policy::{self, Access, GROUP_BYTES, Handle, retry};

/// How often an idle connection looks whether it should stop.
const LOOK: Duration = Duration::from_millis(100);
/// Maximum number of messages that are stored together.
const GROUP_MESSAGES: usize = 1000;
/// Maximum time for which a start waits for new subscriptions, because the broker keeps nothing without them.
pub(super) const SUBSCRIBE_LIMIT: Duration = Duration::from_secs(10);
/// Maximum time at a stop until the acknowledgements are sent.
const ACKNOWLEDGE_LIMIT: Duration = Duration::from_secs(2);
/// Name of a position that exists while the session may lack subscriptions. Any attempt to connect can create an empty
/// session, which the broker calls present from then on.
const SESSION: &str = "session";
const UNCONFIRMED: &[u8] = b"unconfirmed";
/// The session was lost, and the program has not accepted that yet.
const LOST: &[u8] = b"lost";

/// Receives until the source stops or the connection fails.
pub(super) fn run(source: &MqttSource, options: MqttOptions, access: &mut Access, handle: &Handle) -> Result<()> {
    let known = String::from_utf8_lossy(&handle.last_position().unwrap_or_default()).into_owned();
    let mut known: Vec<&str> = known.split_terminator('\n').collect();
    if known == source.topics {
        handle.report_subscribed();
    }
    let mark = handle.partition(SESSION);
    let former_mark = mark.last_position();
    if former_mark.is_none() {
        mark.store_batch_with_position(&[], UNCONFIRMED)?;
    }
    let (client, connection, has_session) =
        log_in(options, usize::from(u16::MAX) + known.len() + 2).map_err(|error| {
            if !is_refusal(&error) {
                return retry(format_args!("cannot connect: {error}"));
            }
            let what = format!(
                "the broker refuses client {}: {error}. Check the id, and the login in the URL",
                source.client_id
            );
            access.refused(what, Instant::now())
        })?;
    if !known.is_empty() && (!has_session || former_mark.as_deref() == Some(LOST)) {
        mark.store_batch_with_position(&[], LOST)?;
        let what = "the broker has lost the session: messages since the last connection may be missing";
        policy::gap(handle, source.on_loss, what)?;
        handle.forget_position()?;
        mark.store_batch_with_position(&[], UNCONFIRMED)?;
        known.clear();
    }
    if former_mark.is_none() && known == source.topics {
        access.granted();
        mark.forget_position()?;
    } else {
        // In this order, a topic that an old and a new filter match is subscribed at all times.
        let filters = source.topics.iter().map(|topic| SubscribeFilter::new(topic.clone(), QoS::AtLeastOnce));
        client.try_subscribe_many(filters).map_err(retry)?;
        for old in known.iter().filter(|old| !source.topics.iter().any(|topic| topic == *old)) {
            client.try_unsubscribe(*old).map_err(retry)?;
        }
    }
    let session = Session {
        source,
        handle,
        client,
        repeated: &[],
        messages: Vec::new(),
        bytes: 0,
        under_way: 0,
        owes_retained: false,
    };
    session.receive(connection, &known, access)
}

struct Session<'a> {
    source: &'a MqttSource,
    handle: &'a Handle,
    client: Client,
    /// Filters that were subscribed once more, so that the broker repeats their retained messages.
    repeated: &'a [&'a str],
    /// The broker is still sending the retained messages of an earlier subscription, which look like repeated ones.
    owes_retained: bool,
    /// Messages to acknowledge, and whether to store each.
    messages: Vec<(Publish, bool)>,
    bytes: usize,
    /// Number of acknowledgements that are not sent yet.
    under_way: u64,
}

impl<'a> Session<'a> {
    fn receive(mut self, mut connection: Connection, known: &'a [&'a str], access: &mut Access) -> Result<()> {
        while !self.handle.is_stopped() {
            // Without waiting while there are messages to store.
            let event = match self.messages.is_empty() {
                true => connection.recv_timeout(LOOK).ok(),
                false => connection.try_recv().ok(),
            };
            match event.transpose().map_err(|error| retry(format_args!("the connection is lost: {error}")))? {
                Some(Event::Incoming(Packet::Publish(message))) => self.add(message)?,
                Some(Event::Incoming(Packet::SubAck(answer))) => {
                    self.subscribed(&answer.return_codes, access)?;
                    self.repeated = known;
                }
                Some(Event::Outgoing(Outgoing::PubAck(_))) => self.under_way = self.under_way.saturating_sub(1),
                Some(_) => {}
                None => self.store()?,
            }
        }
        // Otherwise the broker would send these messages again.
        let began = Instant::now();
        while self.under_way > 0 && began.elapsed() < ACKNOWLEDGE_LIMIT {
            match connection.recv_timeout(LOOK) {
                Ok(Ok(Event::Outgoing(Outgoing::PubAck(_)))) => self.under_way -= 1,
                // Another poll would connect again.
                Ok(Err(_)) => return Ok(()),
                _ => {}
            }
        }
        let _ = self.client.try_disconnect();
        let _ = connection.recv_timeout(LOOK);
        Ok(())
    }

    fn subscribed(&self, grants: &[SubscribeReasonCode], access: &mut Access) -> Result<()> {
        let mut is_reliable = true;
        for (index, topic) in self.source.topics.iter().enumerate() {
            match grants.get(index) {
                Some(SubscribeReasonCode::Success(QoS::AtMostOnce)) => {
                    is_reliable = false;
                    let what = format!(
                        "the broker grants only quality of service 0 for {topic}, so messages can be lost unnoticed"
                    );
                    if self.source.on_loss == DataLoss::Stop {
                        return Err(Error::configuration(format!(
                            "{what}. Let it grant 1 (max_qos in Mosquitto), or accept such a loss with {SKIP_LOSS}"
                        )));
                    }
                    self.handle.report_error(what);
                }
                Some(SubscribeReasonCode::Success(_)) => {}
                _ => {
                    let what =
                        format!("the broker refuses a subscription to {topic}. Check the permissions of the user");
                    return Err(access.refused(what, Instant::now()));
                }
            }
        }
        access.granted();
        self.handle.store_batch_with_position(&[], self.source.topics.join("\n").as_bytes())?;
        self.handle.report_subscribed();
        // Otherwise the next connection asks again.
        if is_reliable { self.handle.partition(SESSION).forget_position() } else { Ok(()) }
    }

    fn add(&mut self, message: Publish) -> Result<()> {
        // The session can still have messages of a topic that the program no longer reads.
        let is_wanted = self.source.topics.iter().any(|filter| matches(filter, &message.topic));
        self.owes_retained |= message.retain && (message.dup || self.repeated.is_empty());
        let is_repeated =
            message.retain && !self.owes_retained && self.repeated.iter().any(|filter| matches(filter, &message.topic));
        self.bytes += message.payload.len();
        self.messages.push((message, is_wanted && !is_repeated));
        if self.messages.len() >= GROUP_MESSAGES || self.bytes >= GROUP_BYTES { self.store() } else { Ok(()) }
    }

    /// Stores the messages, and then acknowledges them.
    fn store(&mut self) -> Result<()> {
        let records = self.messages.iter().filter(|(_, is_kept)| *is_kept).map(|(message, _)| OwnedRecord {
            topic: message.topic.clone(),
            value: Some(message.payload.to_vec()),
            ..OwnedRecord::default()
        });
        policy::store_all(self.handle, records.collect(), self.source.on_large)?;
        self.bytes = 0;
        for (message, _) in self.messages.drain(..) {
            self.under_way += u64::from(message.qos == QoS::AtLeastOnce);
            self.client.try_ack(&message).map_err(retry)?;
        }
        Ok(())
    }
}
