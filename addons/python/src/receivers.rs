//! The sources that write what they receive to the application's log.

use millpond::receivers::{HttpSource, KinesisSource, MqttSource};
use millpond::source::{Receiver, ReceiverSource, SocketSource};
use millpond::{DStream, Graph, Result};

use crate::arguments::Arguments;

/// Adds a source with the options of `millpond.Intake`.
pub(crate) fn add<'g, R: Receiver, T: Send + 'static>(
    graph: &Graph<'g>,
    name: &str,
    options: &Arguments<'_>,
    mut source: ReceiverSource<R, T>,
) -> Result<DStream<'g, T>> {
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
    let http = options.set_data_loss(http, "on_large_record", HttpSource::on_large_record)?;
    let http = options.set::<_, String>(http, "root_certificate", HttpSource::root_certificate)?;
    options.set_duration(http, "idle_limit", HttpSource::idle_limit)
}

pub(crate) fn kinesis(options: &Arguments<'_>) -> Result<KinesisSource> {
    let mut kinesis = KinesisSource::stream(options.text("stream")?);
    kinesis = options.set_flag(kinesis, "start_at_latest", KinesisSource::start_at_latest)?;
    kinesis = options.set(kinesis, "start_at_timestamp", KinesisSource::start_at_timestamp)?;
    kinesis = options.set(kinesis, "record_limit_bytes", KinesisSource::record_limit_bytes)?;
    kinesis = options.set(kinesis, "concurrent_reads", KinesisSource::concurrent_reads)?;
    kinesis = options.set_data_loss(kinesis, "on_data_loss", KinesisSource::on_data_loss)?;
    kinesis = options.set_data_loss(kinesis, "on_large_record", KinesisSource::on_large_record)?;
    options.set_settings(kinesis, KinesisSource::setting)
}

pub(crate) fn mqtt(options: &Arguments<'_>) -> Result<MqttSource> {
    let topics: Vec<String> = options.get("topics")?;
    let mqtt = MqttSource::subscribe(options.text("url")?, options.text("client_id")?, topics);
    let mqtt = options.set_data_loss(mqtt, "on_data_loss", MqttSource::on_data_loss)?;
    options.set_data_loss(mqtt, "on_large_record", MqttSource::on_large_record)
}
