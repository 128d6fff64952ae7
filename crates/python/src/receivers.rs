//! The sources that write what they receive to the application's log.

use millpond::receivers::{HttpSource, KinesisSource, MqttSource};
use millpond::source::{Receiver, ReceiverSource, SocketSource};
use millpond::{Datum, Graph, Result};

use crate::arguments::Arguments;
use crate::graph::Records;

/// Adds a source with the options of `millpond.Intake`.
pub(crate) fn add<'g, R: Receiver>(
    graph: &Graph<'g>,
    name: &str,
    options: &Arguments<'_>,
    mut source: ReceiverSource<R, Datum>,
) -> Result<Records<'g>> {
    source = options.set_flag(source, "skip_malformed", ReceiverSource::skip_malformed)?;
    source = options.set(source, "max_rate", ReceiverSource::max_rate)?;
    source = options.set(source, "block_limit_bytes", ReceiverSource::block_limit_bytes)?;
    source = options.set(source, "blocks_waiting_limit", ReceiverSource::blocks_waiting_limit)?;
    source = options.set(source, "group_limit_bytes", ReceiverSource::group_limit_bytes)?;
    source = options.set_duration(source, "restart_delay", ReceiverSource::restart_delay)?;
    source = options.set_duration(source, "stop_limit", ReceiverSource::stop_limit)?;
    source = options.set_duration(source, "block_interval", ReceiverSource::block_interval)?;
    Ok(match options.part("through")? {
        Some(topic) => graph.source(name, source.through(crate::connection::topic(&topic)?)),
        None => graph.source(name, source),
    })
}

pub(crate) fn socket(options: &Arguments<'_>) -> Result<SocketSource> {
    let socket = SocketSource::connect(options.text("address")?);
    let socket = options.set(socket, "line_limit_bytes", SocketSource::line_limit_bytes)?;
    options.set_duration(socket, "connect_limit", SocketSource::connect_limit)
}

pub(crate) fn http(options: &Arguments<'_>) -> Result<HttpSource> {
    let http = options.set_each(HttpSource::get(options.text("url")?), "headers", HttpSource::header)?;
    options.set_duration(http, "idle_limit", HttpSource::idle_limit)
}

pub(crate) fn kinesis(options: &Arguments<'_>) -> Result<KinesisSource> {
    options.set_settings(KinesisSource::stream(options.text("stream")?), KinesisSource::setting)
}

pub(crate) fn mqtt(options: &Arguments<'_>) -> Result<MqttSource> {
    Ok(MqttSource::subscribe(options.text("url")?, options.text("client_id")?, options.get::<Vec<String>>("topics")?))
}
